# The image has the paths and start scripts of Kafka's four common images (docs/containers.md).
#
#   docker build -t ottla .                             compiles Ottla, which takes some minutes
#   docker build -t ottla --build-arg BINARY=IMAGE .    takes /ottla and /THIRD-PARTY-NOTICES.txt of another image
#
# With --build-arg COMMIT=$(scripts/build --print-commit), the compiled binary shows its commit.
ARG BINARY=build

# The compiler runs on this machine's architecture, because an emulated one would take hours. Old versions of Docker do not set
# BUILDPLATFORM.
FROM --platform=${BUILDPLATFORM:-linux} rust:1.100-bookworm AS build
ARG TARGETARCH
WORKDIR /src
# These packages have their own layer, so that a change of the code does not install them again.
COPY scripts/build-env scripts/
RUN bash -c '. scripts/build-env && build_needs 0 "$TARGETARCH"'
COPY Cargo.toml Cargo.lock ./
COPY crates crates
COPY scripts/package/notices scripts/package/
COPY scripts/package/licenses scripts/package/licenses
RUN scripts/package/notices --arch "$TARGETARCH" > /THIRD-PARTY-NOTICES.txt
COPY scripts/build scripts/
# The build context has no git repository, so this argument is the only source of the commit id.
ARG COMMIT
RUN mv "$(OTTLA_COMMIT=$COMMIT scripts/build --arch "$TARGETARCH")" /ottla

FROM ${BINARY} AS binary

FROM debian:bookworm-slim AS root
COPY scripts/package/image-root /
RUN /image-root /root.fs

FROM scratch
COPY --from=root /root.fs /
COPY --from=binary /ottla /usr/local/bin/
# The wildcard makes the file optional, so that tests can use an image that contains only the binary.
COPY --from=binary /THIRD-PARTY-NOTICES.* /usr/share/doc/ottla/
COPY scripts/image /etc/kafka/docker
COPY scripts/image /etc/confluent/docker
RUN /etc/kafka/docker/install
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
USER appuser
WORKDIR /home/appuser
VOLUME /var/lib/kafka/data
EXPOSE 9092
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s CMD ["/etc/kafka/docker/healthcheck"]
CMD ["/etc/kafka/docker/run"]
