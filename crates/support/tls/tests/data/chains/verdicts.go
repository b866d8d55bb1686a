// Adds Go's verdict to each chain that generate.py prints, as crypto/tls finds it for a client on 2030-01-01.
package main

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"os"
	"strings"
	"time"
)

func verdict(ders map[string][]byte, roots, chain string) string {
	options := x509.VerifyOptions{
		Roots:         x509.NewCertPool(),
		Intermediates: x509.NewCertPool(),
		CurrentTime:   time.Date(2030, 1, 1, 0, 0, 0, 1, time.UTC),
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	for _, id := range strings.Split(roots, ",") {
		root, err := x509.ParseCertificate(ders[id])
		if err != nil {
			return "malformed"
		}
		options.Roots.AddCert(root)
	}
	var sent []*x509.Certificate
	for _, id := range strings.Split(chain, ",") {
		certificate, err := x509.ParseCertificate(ders[id])
		if err != nil {
			return "malformed"
		}
		sent = append(sent, certificate)
	}
	for index, certificate := range sent {
		if key, ok := certificate.PublicKey.(*rsa.PublicKey); ok && key.N.BitLen() > 8192 {
			return "rejected"
		}
		if index > 0 {
			options.Intermediates.AddCert(certificate)
		}
	}
	if _, err := sent[0].Verify(options); err != nil {
		return "rejected"
	}
	switch sent[0].PublicKey.(type) {
	case *ecdsa.PublicKey, *rsa.PublicKey, ed25519.PublicKey:
		return "accepted:" + base64.StdEncoding.EncodeToString([]byte(sent[0].Subject.CommonName))
	}
	return "rejected"
}

func main() {
	ders := map[string][]byte{}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		if fields[0] == "certificate" {
			ders[fields[1]], _ = base64.StdEncoding.DecodeString(fields[2])
			fmt.Println(lines.Text())
		} else {
			fmt.Println(lines.Text(), verdict(ders, fields[2], fields[3]))
		}
	}
}
