# Builds an image from the sources, for the processor of the machine: docker build --tag quorate .
# As in etcd's image, the command is `etcd`, the user is root, and the data is below /var/lib/etcd.
FROM docker.io/library/rust:1.95.0-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked -p quorate-server -p quorate-ctl
RUN install -D --target-directory=/image/usr/local/bin target/release/quorate target/release/quoratectl \
    && ln -s quorate /image/usr/local/bin/etcd \
    && ln -s quoratectl /image/usr/local/bin/etcdctl \
    && ln -s quoratectl /image/usr/local/bin/etcdutl \
    && install -D --mode=644 /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/ca-certificates.crt \
    && install -D --mode=644 LICENSE /image/usr/share/doc/quorate/LICENSE

FROM docker.io/library/debian:bookworm-slim
COPY --from=build /image/ /
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]
