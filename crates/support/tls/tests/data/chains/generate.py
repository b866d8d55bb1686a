"""Prints unusual chains of certificates. Needs the package `cryptography`, and `openssl`.

    python3 generate.py | go run verdicts.go > verdicts.txt

A number as argument adds that many random chains of each kind, for a longer comparison with Go. The lines are
`certificate ID BASE64` and `chain NAME ROOTS SENT`, with lists of ids. The leaf is the first one that is sent.
"""
import base64, functools, hashlib, ipaddress, random, subprocess, sys
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa


def tlv(tag, *parts):
    body = b"".join(part.encode() if isinstance(part, str) else part for part in parts)
    size = len(body).to_bytes((len(body).bit_length() + 7) // 8 or 1, "big")
    return bytes([tag]) + (size if len(body) < 128 else bytes([128 | len(size)]) + size) + body


def seq(*parts): return tlv(0x30, *parts)
def integer(n, tag=2): return tlv(tag, n.to_bytes(max(n, ~n).bit_length() // 8 + 1, "big", signed=True))


def oid(text):
    first, second, *rest = map(int, text.split("."))
    def arc(n, more=0): return (arc(n >> 7, 128) if n > 127 else b"") + bytes([n & 127 | more])
    return tlv(6, *map(arc, [first * 40 + second, *rest]))


TRUE, NULL = tlv(1, b"\xff"), tlv(5)
def attribute(value, tag=12, kind="2.5.4.3"): return seq(oid(kind), tlv(tag, value))
def name(value, tag=12): return seq(tlv(0x31, attribute(value, tag)))
def ext(kind, value, critical=False): return seq(oid(kind if "." in kind else "2.5.29." + kind), TRUE * critical, tlv(4, value))
def mail(text): return tlv(0x81, text)
def dns(text): return tlv(0x82, text)
def uri(text): return tlv(0x86, text)
def ip(text): return tlv(0x87, ipaddress.ip_address(text).packed)
def net(text): return tlv(0x87, ipaddress.ip_interface(text).ip.packed, ipaddress.ip_interface(text).netmask.packed)
def san(*names, critical=False): return ext("17", seq(*names), critical)
def usages(*oids): return ext("37", seq(*map(oid, oids)))
def key_usage(bits): return ext("15", tlv(3, bits), True)
def authority(*fields): return ext("19", seq(TRUE, *fields), True)
def policies(*oids): return ext("32", seq(*(seq(oid(one)) for one in oids)), True)
def mappings(*pairs): return ext("33", seq(*(seq(oid(a), oid(b)) for a, b in pairs)), True)
def inhibit_any(count): return ext("54", integer(count), True)
def policy_limits(explicit=None, mapping=None, critical=True):
    return ext("36", seq(*(integer(n, tag) for tag, n in [(0x80, explicit), (0x81, mapping)] if n is not None)), critical)
def constraints(permitted=(), excluded=(), critical=True):
    return ext("30", seq(*(tlv(tag, *map(seq, names)) for tag, names in [(0xA0, permitted), (0xA1, excluded)] if names)), critical)


CA, ANY, P1, P2, P3 = authority(), "2.5.29.32.0", "1.2.1", "1.2.2", "1.2.3"
SERVER, CLIENT = "1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2"
LONG, HUGE = "1.3.6.1.4.1.311.21.8" + ".12345678" * 9, "2.25.329800735698586629295641978511506172918"
UPN = tlv(0xA0, oid("1.3.6.1.4.1.311.20.2.3"), tlv(0xA0, tlv(12, "a@b")))


@functools.cache
def key(kind):
    """Returns a key such as `rsa 2048 3` or `ec SECP256R1`. Any other text is the seed of an Ed25519 key."""
    match kind.split():
        case ["rsa", bits, exponent]:
            options = ["-pkeyopt", "rsa_keygen_bits:" + bits, "-pkeyopt", "rsa_keygen_pubexp:" + exponent]
            text = subprocess.check_output(["openssl", "genpkey", "-quiet", "-algorithm", "RSA", *options])
            return serialization.load_pem_private_key(text, None)
        case ["ec", curve]: return ec.generate_private_key(getattr(ec, curve)())
        case ["ed448"]: return ed448.Ed448PrivateKey.generate()
    return ed25519.Ed25519PrivateKey.from_private_bytes(hashlib.sha256(kind.encode()).digest())


def public(kind): return key(kind).public_key().public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


def cert(subject, issuer, extensions, *, own=None, by=None, algorithm=seq(oid("1.3.101.112")), outer=None, hash=None, salt=None,
         version=2, serial=integer(7), times=(tlv(23, "250101000000Z"), tlv(23, "400101000000Z")), rdn=None, issuer_rdn=None,
         spki=None, unique=b"", tail=b"", after=b"", change=bytes):
    body = seq(change(b"".join([
        tlv(0xA0, integer(version)) if version else b"", serial, algorithm, issuer_rdn or name(issuer), seq(*times),
        rdn or name(subject), spki or public(own or subject), unique, tlv(0xA3, seq(*extensions)) if extensions else b"", tail])))
    signer = key(by or issuer)
    if isinstance(signer, rsa.RSAPrivateKey):
        signature = signer.sign(body, padding.PSS(padding.MGF1(hash), salt) if salt else padding.PKCS1v15(), hash)
    else:
        signature = signer.sign(body, ec.ECDSA(hash)) if isinstance(signer, ec.EllipticCurvePrivateKey) else signer.sign(body)
    return seq(body, outer or algorithm, tlv(3, b"\0", signature)) + after


ids = {}
def emit(title, roots, sent):
    for der in roots + sent:
        if der not in ids:
            ids[der] = str(len(ids))
            print("certificate", ids[der], base64.b64encode(der).decode())
    print("chain", ascii(title)[1:-1].replace(" ", "_"), ",".join(map(ids.get, roots)), ",".join(map(ids.get, sent)))


def case(title, leaf=(), *middle, root=(CA,), root_options={}, middle_options={}, **options):
    """Prints a straight chain. `middle` has the extensions of the intermediates, from the root on."""
    issuer, sent = "r", []
    for number, extensions in enumerate(middle):
        sent.insert(0, cert(f"i{number}", issuer, extensions, **middle_options))
        issuer = f"i{number}"
    emit(title, [cert("r", "r", root, **root_options)], [cert("leaf", issuer, leaf, **options), *sent])


def fields():
    case("plain", [usages(SERVER, CLIENT), san(dns("a"))], [CA])
    for version in (-1, 0, 1, 3):
        case(f"version {version}", [ext("1.2.3", NULL, True)], version=version)
        case(f"root of version {version}", root=[], root_options={"version": version})
    for title, serial in [("zero", integer(0)), ("long", integer(1 << 180)), ("negative", integer(-5)), ("padded", tlv(2, b"\0\1"))]:
        case("serial " + title, serial=serial)
    for text in ["2501010000Z", "250101000000+0100", "250101000000+0000", "300101003000+0100", "291231233000-0100", "500101000000Z",
                 "490101000000Z", "250229000000Z", "240229000000Z", "250101000060Z", "250101240000Z", "250101000000", "2501010000+2400",
                 "250101000000+0060", "00010101000000Z", "20250101000000.5Z", "20250101000000-0530"]:
        case("begins " + text, times=(tlv(24 if text[:2] in ("00", "20") else 23, text), tlv(24, "99991231235959Z")))
    for text in ["300101000000Z", "300101000001Z", "600101000000Z"]:
        case("ends " + text, times=(tlv(23, "500101000000Z"), tlv(23, text)))
    for tag, value in [(30, "a_b".encode("utf-16-be")), (30, b"\0a\0\0"), (30, b"\0a\0"), (30, "😀".encode("utf-16-be")), (30, b"\xfd\xd0"),
                       (20, b"j\xfcrgen"), (20, "ü"), (19, "*.a&b"), (19, "a_b"), (22, "a@b"), (22, "ü"), (18, "1 2"), (18, "a"),
                       (12, b"\xff"), (12, "root\0x"), (28, b"\0\0\0a"), (26, "a")]:
        case(f"common name of type {tag} {value}", rdn=name(value, tag))
    case("two common names", rdn=seq(tlv(0x31, attribute("z"), attribute("a")), tlv(0x31)))
    case("attribute that is no string", rdn=seq(tlv(0x31, attribute(b"\0\1", 3, "2.5.4.45"))))
    case("attribute with long oid", rdn=seq(tlv(0x31, attribute("x", 12, LONG), attribute("a"))))
    case("empty subject", [san(dns("a"), critical=True)], rdn=seq())
    case("issuer in another string type", issuer_rdn=name("r", 19))
    case("unique ids", unique=tlv(0x81, b"\0\1") + tlv(0x82, b"\0\2"))
    case("empty list of extensions", tail=tlv(0xA3, seq()))
    case("field after extensions", [san(dns("a"))], tail=NULL)
    case("bytes after certificate", after=NULL)


def extensions():
    for kind in (LONG, HUGE, "2.999.1", "1.2.2147483647", "1.2.2147483648"):
        case("extension " + kind, [ext(kind, NULL)])
        case("usage " + kind, [usages(CLIENT, kind)])
        case("policy " + kind, [policies(kind)])
    for kind, value in [("14", tlv(4, "a")), ("35", seq(tlv(0x80, "a"))), ("31", seq(seq(tlv(0xA0, tlv(0xA0, uri("a")))))),
                        ("31", seq(seq(tlv(0xA0, tlv(0xA1))))), ("1.3.6.1.5.5.7.1.1", seq(seq(oid("1.2"), uri("a")))), ("18", seq(dns("a"))),
                        ("17", seq()), ("17", seq(UPN)), ("17", seq(UPN, dns(""))), ("37", seq()), ("32", seq(seq(oid(P1)), seq(oid(P1))))]:
        for critical in (False, True):
            case(f"extension {kind} {value.hex()} critical={critical}", [ext(kind, value, critical)])
    for kind in "14 15 17 19 30 31 32 33 35 36 37 54 1.3.6.1.5.5.7.1.1".split():
        case("null as extension " + kind, [ext(kind, NULL)])
    case("duplicate extension", [ext("1.2.3", NULL)] * 2)
    for flag in (b"\0", b"\1"):
        case(f"critical is {flag.hex()}", [seq(oid("1.2.3"), tlv(1, flag), tlv(4))])
    for bits in (b"\0", b"\1\6", b"\2\6", b"\7\x80", b"\0\4\0\0", b"\7\0\x80", b"\0\0\x40"):
        case("key usage " + bits.hex(), [], [CA, key_usage(bits)])
    for oids in ([SERVER], [CLIENT], ["2.5.29.37.0"], ["1.2.3"]):
        case(f"leaf for {oids[0]}", [usages(*oids)])
        case(f"intermediate for {oids[0]}", [], [CA, usages(*oids)])
        case(f"root for {oids[0]}", root=[CA, usages(*oids)])
    for one in [dns("ü"), dns("a b"), mail("ü"), tlv(0x87, b"\1\2\3"), tlv(0x88, b"\x2a"), tlv(0xA4, name("x")), tlv(0xA2, dns("a")),
                *map(uri, ["urn:a:b", "a://b./", "a://b c/", "a://b/%zz", "://", "a://[::1]:1/", "a://b:c/"])]:
        case(f"alternative name {one}", [san(one)])


def signatures():
    def signed(title, kind, algorithm, hash=None, **options):
        case(title, root_options={"own": kind}, by=kind, algorithm=algorithm, hash=hash, **options)
    sha = {256: hashes.SHA256(), 384: hashes.SHA384(), 512: hashes.SHA512()}
    def pkcs1(number, *parameters): return seq(oid(f"1.2.840.113549.1.1.{number}"), *parameters)
    def pss(number, salt, *null, mask=None, trailer=b""):
        def hash(number): return seq(oid(f"2.16.840.1.101.3.4.2.{number}"), *null)
        return pkcs1(10, seq(tlv(0xA0, hash(number)), tlv(0xA1, pkcs1(8, hash(mask or number))), tlv(0xA2, integer(salt)), trailer))
    usual = "rsa 2048 65537"
    for number, bits in enumerate(sha, 1):
        for curve in ("SECP256R1", "SECP384R1", "SECP521R1"):
            signed(f"{curve} sha{bits}", "ec " + curve, seq(oid(f"1.2.840.10045.4.3.{number + 1}")), sha[bits])
        signed(f"pkcs1 sha{bits}", usual, pkcs1(10 + number, NULL), sha[bits])
        signed(f"pss sha{bits}", usual, pss(number, bits // 8, NULL), sha[bits], salt=bits // 8)
    for bits, number in [(256, 11), (384, 12), (512, 13)]:
        signed(f"root of 1024 bits sha{bits}", "rsa 1024 65537", pkcs1(number, NULL), sha[bits])
    signed("root of 1024 bits pss", "rsa 1024 65537", pss(1, 32), sha[256], salt=32)
    for kind in ("rsa 1016 65537", "rsa 2048 3", "rsa 2048 4294967297"):
        signed("root " + kind, kind, pkcs1(11, NULL), sha[256])
    signed("pkcs1 without null", usual, pkcs1(11), sha[256])
    signed("pkcs1 with other outer identifier", usual, pkcs1(11), sha[256], outer=pkcs1(11, NULL))
    signed("pkcs1 sha1", usual, pkcs1(5, NULL), hashes.SHA1())
    signed("pkcs1 sha224", usual, pkcs1(14, NULL), hashes.SHA224())
    signed("pss without null", usual, pss(1, 32), sha[256], salt=32)
    signed("pss with short salt", usual, pss(1, 20), sha[256], salt=20)
    signed("pss with other mask", usual, pss(1, 32, mask=2), sha[256], salt=32)
    for trailer in (1, 2):
        signed(f"pss with trailer {trailer}", usual, pss(1, 32, trailer=tlv(0xA3, integer(trailer))), sha[256], salt=32)
    signed("ecdsa with null", "ec SECP256R1", seq(oid("1.2.840.10045.4.3.2"), NULL), sha[256])
    signed("ecdsa sha1", "ec SECP256R1", seq(oid("1.2.840.10045.4.1")), hashes.SHA1())
    signed("ecdsa called rsa", "ec SECP256R1", pkcs1(11, NULL), sha[256])
    signed("root on P-224", "ec SECP224R1", seq(oid("1.2.840.10045.4.3.2")), sha[256])
    signed("root with ed448", "ed448", seq(oid("1.3.101.113")))
    case("ed25519 with null", algorithm=seq(oid("1.3.101.112"), NULL))
    case("signed by another key", by="other")
    case("root signs itself with sha1", root_options={"by": usual, "algorithm": pkcs1(5, NULL), "hash": hashes.SHA1()})
    for kind in (usual, "rsa 1024 65537", "ec SECP224R1", "ec SECP256K1", "ec SECP521R1", "ed448"):
        case("leaf key " + kind, own=kind)
    point = public("ec SECP256R1")
    case("leaf key off its curve", spki=point[:-1] + bytes([point[-1] ^ 1]))
    case("leaf key compressed", spki=seq(point[2:23], tlv(3, b"\0\2", point[27:59])))
    case("leaf key rsa without null", spki=seq(pkcs1(1), public(usual)[19:]))
    case("leaf key of 8200 bits", spki=seq(pkcs1(1, NULL), tlv(3, b"\0", seq(integer((1 << 8199) + 1), integer(3)))))


def paths():
    for depth in (7, 99, 100):
        case(f"{depth} intermediates", [], *[[CA]] * depth)
    for limit in (-1, 0, 1, 2, 1 << 40, 1 << 63):
        case(f"path length {limit}", [CA], [CA], root=[authority(integer(limit))])
    case("intermediate with path length 0 above another", [], [authority(integer(0))], [CA])
    case("leaf with path length", [ext("19", seq(tlv(1, b"\0"), integer(0)))])
    case("root without basic constraints", root=[])
    case("root that is no authority", root=[ext("19", seq())])
    case("intermediate without basic constraints", [], [])
    case("intermediate of version 1", [], [], middle_options={"version": 0})
    past = {"times": (tlv(23, "100101000000Z"), tlv(23, "200101000000Z"))}
    case("expired root", root_options=past)
    root, leaf, middle = cert("r", "r", [CA]), cert("leaf", "i0", [san(dns("a"))]), cert("i0", "r", [CA])
    emit("leaf is trusted", [leaf], [leaf])
    emit("intermediate is trusted", [middle], [leaf])
    emit("intermediate is missing", [root], [leaf])
    emit("root is only sent", [cert("x", "x", [CA])], [leaf, middle, root])
    emit("loop", [root], [leaf, cert("i0", "x", [CA]), cert("x", "i0", [CA])])
    emit("repeated intermediate", [root], [leaf, *[cert("i0", "x", [CA])] * 110, middle])
    emit("malformed certificate is not needed", [root], [leaf, middle, cert("x", "x", [], serial=integer(-1))])
    emit("new key of root", [root], [cert("leaf", "r", [], by="new"), cert("r", "r", [CA], own="new")])
    for title, bad in [("expired", cert("i0", "r", [CA], **past)), ("constrained", cert("i0", "r", [CA, constraints([dns("b")])])),
                       ("for servers", cert("i0", "r", [CA, usages(SERVER)])), ("foreign", cert("i0", "x", [CA]))]:
        emit("first path is " + title, [root], [leaf, bad, middle])
    emit("first root is constrained", [cert("r", "r", [CA, constraints([dns("b")])]), root], [leaf, middle])
    mesh = [cert("i0", "i0", [CA, san(dns(str(number)))]) for number in range(12)]
    emit("all sign each other", [root], [leaf, *mesh])
    emit("all sign each other and one leads on", [root], [leaf, *mesh, middle])


def names():
    for kind, bases, values in [
        (dns, ["a.b", ".a.b", "", "x.A.b"], ["a.b", "X.a.B", "xa.b", "*.a.b", "*.b", "_x.a.b", "127.0.0.1", "a.b.", ""]),
        (uri, ["a.b", ".a.b"], ["spiffe://a.b/x", "s://u@x.A.b:1", "s://c/a.b", "urn:a.b", "s://127.0.0.1", "s://[::1]"]),
        (mail, ["a.b", ".a.b", "u@A.b"], ["u@a.B", "U@a.b", '"u"@a.b', "u@x.a.b", "u@c", "a.b", "u..v@a.b"]),
        (None, ["10.0.0.0/8", "::/0", "::ffff:10.0.0.0/104"], ["10.1.2.3", "11.0.0.0", "::1", "::ffff:10.1.2.3"]),
    ]:
        for base in bases:
            for value in values:
                leaf, subtrees = [san((kind or ip)(value))], [(kind or net)(base)]
                case(f"{base} permits {value}", leaf, [CA, constraints(subtrees)])
                case(f"{base} excludes {value}", leaf, root=[CA, constraints((), subtrees)])
    for base in [tlv(0xA4, name("x")), UPN, dns("a."), dns("."), dns("a..b"), uri("127.0.0.1"), mail("@"), tlv(0x87, b"\1\2\3\4"),
                 tlv(0x87, b"\1\2\3\4\xff\0\xff\0")]:
        for critical in (False, True):
            case(f"constraint {base} critical={critical}", [san(dns("a"), UPN)], [CA, constraints([base], (), critical)])
    only_a = constraints([dns("a")])
    case("empty constraints", [], [CA, constraints()])
    case("constraints and no names", [], [CA, only_a])
    case("constraints and other kinds of names", [san(ip("::1"), uri("s://b"), mail("u@b"), UPN)], [CA, only_a])
    case("constraints and uri without host", [san(uri("urn:x"))], [CA, only_a])
    case("constraints and version 1", [], [CA, only_a], version=0)
    case("constraints and unusual leaf", [CA, san(dns("a")), policies(P1), usages("2.5.29.37.0")], [CA, only_a, policies(P1)])
    case("constraints on intermediate", [], [CA, san(dns("b"))], root=[CA, only_a])
    case("constraints not on own names", [only_a, san(dns("b"))], [CA, constraints([dns("b")]), san(dns("c"))])
    case("constraints of two issuers", [san(dns("b"))], [CA, only_a], [CA, constraints([dns("b")])])


def policy_rules():
    required = policy_limits(0)
    for title, leaf in [("none", []), ("same", [policies(P1)]), ("other", [policies(P2)]), ("any", [policies(ANY)])]:
        for rule, *middle in [
            ("optional", [policies(P1), inhibit_any(0)]),
            ("required", [policies(P1), policy_limits(0, critical=False)]),
            ("required after 1", [policies(P1), policy_limits(1)]),
            ("required after 2", [policies(P1), policy_limits(2)]),
            ("required after 2 of 2", [policies(P1), policy_limits(2)], [policies(P1)]),
            ("required after -1", [policy_limits(-1)]),
            ("required of any", [policies(ANY), required]),
            ("required without any", [policies(ANY), required, inhibit_any(0)]),
            ("required with gap", [policies(P1), required], []),
            ("mapped", [policies(P1), required, mappings((P1, P2))]),
            ("mapped from any", [policies(ANY), mappings((ANY, P2))]),
            ("mapping inhibited", [policies(P1), policy_limits(0, 0)], [policies(P1), mappings((P1, P2))]),
        ]:
            case(f"policy {rule}, leaf has {title}", leaf, *([CA, *one] for one in middle))
    case("policy required by root", root=[CA, required, inhibit_any(0)])
    case("policy required by leaf", [required])


def random_chains(number):
    pick, maybe = random.choice, lambda chance, one: [one] * (random.random() < chance)
    def some(values, most): return random.sample(values, random.randint(1, most))
    def rules():
        oids, limits = [P1, P2, P3], [None, None, 0, 1, 2, 3]
        pairs = [(pick(oids * 5 + [ANY]), pick(oids)) for _ in range(random.randint(1, 3))]
        return (maybe(.9, policies(*some(oids + [ANY], 3))) + maybe(.4, mappings(*pairs))
                + maybe(.6, policy_limits(pick(limits), pick(limits))) + maybe(.3, inhibit_any(random.randint(0, 2))))
    issuer, signer, sent = "r", "r", []
    for level in range(random.randint(0, 4)):
        subject = pick([issuer, f"i{level}", f"i{level}"])
        sent.insert(0, cert(subject, issuer, [CA, *rules()], own=f"i{level}", by=signer))
        issuer, signer = subject, f"i{level}"
    emit(f"random policies {number}", [cert("r", "r", [CA, *rules()])], [cert("leaf", issuer, rules(), by=signer), *sent])

    def domain(): return ".".join(random.choices(["a", "b", "A", "a-b", "ab", "*", ""], [9, 9, 2, 2, 2, 2, 1], k=random.randint(1, 3)))
    def address(): return pick(["", "", "::ffff:", "::"]) + f"10.{pick([0, 1, 128])}.0.{pick([0, 1, 200])}"
    def network(text): return net(f"{text}/{pick([0, 8, 9, 16, 32] if ':' not in text else [0, 64, 96, 104, 112, 128])}")
    def user(): return pick(["u", "u", "U", '"u"', "\\u", "u.", '"a b"', '"\\\t"', "u@u"]) + "@"
    kind = random.randrange(4)
    def base(): return [dns(domain()), uri(domain()), mail(pick(["", "", user()]) + domain()), network(address())][kind]
    def value(): return [dns(domain()), uri(pick(["s://", "http://u@", "s:"]) + domain() + pick(["", "", ":1", ":", ":1:2", "/x"])),
                         mail(user() + domain()), ip(address())][kind]
    lists = [[base() for _ in range(pick([0, 1, 2, 5]))] for _ in range(2)]
    case(f"random names {number}", [san(value())], [CA, constraints(*lists)])

    def change(body):
        at = random.randrange(len(body))
        return body[:at] + bytes([pick([body[at] ^ 1 << random.randrange(8), random.randrange(256), 0, max(body[at], 1) - 1])]) + body[at + 1:]
    rich = [authority(integer(1)), key_usage(b"\1\6"), usages(CLIENT), san(dns("a.b"), ip("::1"), uri("s://a.b:1/%20"), mail("u@a.b"), UPN),
            constraints([dns("a.b"), net("::/8"), uri(".b"), mail("u@a.b")], [dns("c")]), policies(P1), mappings((P1, P2)),
            policy_limits(2, 1), inhibit_any(1), ext("14", tlv(4, "a")), ext("35", seq(tlv(0x80, "a"))),
            ext("31", seq(seq(tlv(0xA0, tlv(0xA0, uri("a")))))), ext("1.3.6.1.5.5.7.1.1", seq(seq(oid("1.2"), uri("a"))))]
    case(f"random leaf {number}", some(rich, 6), change=change, rdn=name(b"\0a", pick([12, 20, 30])), own=pick(["leaf", "ec SECP256R1"]))
    case(f"random intermediate {number}", rich[3:4], rich, middle_options={"change": change})


for group in (fields, extensions, signatures, paths, names, policy_rules):
    group()
for number in range(int(sys.argv[1]) if sys.argv[1:] else 0):
    random.seed(number)
    random_chains(number)
