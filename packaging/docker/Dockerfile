# From the root of the checkout: docker build --file packaging/docker/Dockerfile --tag pinion .

FROM rust:1.100.1-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked --package pinion

FROM debian:bookworm-slim
# Backups need the certificates to trust S3.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
RUN groupadd --gid 10001 pinion \
    && useradd --uid 10001 --gid pinion --home-dir /var/lib/pinion --no-create-home pinion \
    && install -d -o pinion -g pinion -m 0750 /var/lib/pinion
COPY --from=build /src/target/release/pinion /usr/local/bin/
COPY capnp/schema /usr/share/pinion/schema/
COPY LICENSE /usr/share/doc/pinion/
USER 10001:10001
# On this address a store needs certificates or a join token; see docs/install.md.
ENV PINION_DATA_DIR=/var/lib/pinion PINION_LISTEN=0.0.0.0:20160 PINION_STATUS=0.0.0.0
VOLUME /var/lib/pinion
# Core 0, and the status pages. Core n listens n ports above core 0. With more than 20 cores, the
# status pages are on port 20159.
EXPOSE 20159 20160 20180
ENTRYPOINT ["pinion"]
CMD ["server"]
