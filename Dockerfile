# The image has the user, paths and start scripts of apache/kafka, and those of confluentinc/cp-kafka for test containers.
#
#   docker build -t ottla .                             compiles Ottla, which takes some minutes
#   docker build -t ottla --build-arg BINARY=IMAGE .    takes /ottla and /THIRD-PARTY-NOTICES.txt of another image
ARG BINARY=build

# The compiler runs on this machine's architecture, because an emulated one would take hours. Old versions of Docker do not set
# BUILDPLATFORM.
FROM --platform=${BUILDPLATFORM:-linux} rust:1.95-bookworm AS build
ARG TARGETARCH
WORKDIR /src
# These packages have their own layer, so that a change of the code does not install them again.
COPY scripts/build-env scripts/
RUN bash -c '. scripts/build-env && build_needs 0 "$TARGETARCH"'
COPY Cargo.toml Cargo.lock ./
COPY crates crates
COPY scripts/package/notices scripts/package/
RUN scripts/package/notices --arch "$TARGETARCH" > /THIRD-PARTY-NOTICES.txt
COPY scripts/build scripts/
RUN mv "$(scripts/build --arch "$TARGETARCH")" /ottla

FROM ${BINARY} AS binary

FROM debian:bookworm-slim AS root
COPY scripts/package/image-root /
RUN /image-root /root.fs

FROM scratch
COPY --from=root /root.fs /
COPY --from=binary /ottla /usr/local/bin/
# The pattern lets tests use an image that has only the binary.
COPY --from=binary /THIRD-PARTY-NOTICES.* /usr/share/doc/ottla/
COPY scripts/image /etc/kafka/docker
COPY scripts/image /etc/confluent/docker
# Some platforms run the image with any user of the group root, so this group may write.
RUN mkdir -p /etc/kafka/secrets /home/appuser /mnt/shared/config /opt/kafka/bin /opt/kafka/config /var/lib/kafka/data \
    && ln -s docker/kafka.properties /etc/kafka/kafka.properties \
    && for tool in $(ottla tools); do \
        ln -s ottla "/usr/local/bin/$tool" && ln -s ottla "/usr/local/bin/$tool.sh" \
        && ln -s /usr/local/bin/ottla "/opt/kafka/bin/$tool.sh" || exit; done \
    && ln -sf /etc/kafka/docker/kafka-configs /etc/kafka/docker/zookeeper-server-start /usr/local/bin/ \
    && chown -R appuser:root /etc/kafka /etc/confluent /home/appuser /mnt/shared /opt/kafka /var/lib/kafka \
    && chmod -R g=u /etc/kafka /etc/confluent /home/appuser /mnt/shared /opt/kafka /var/lib/kafka
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
USER appuser
WORKDIR /var/lib/kafka
VOLUME /var/lib/kafka/data
EXPOSE 9092
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s CMD ["/etc/kafka/docker/healthcheck"]
CMD ["/etc/kafka/docker/run"]
