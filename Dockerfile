# The container image. See docs/operating/install.md.
#
#   docker build --build-arg REDPOLL_COMMIT="$(git rev-parse --short=8 HEAD)" -t redpoll .

FROM rust:1-bookworm AS build
WORKDIR /src
COPY . .
ARG REDPOLL_COMMIT=00000000
RUN cargo build --release --locked --bin redpoll && strip target/release/redpoll
RUN cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)" \
    >metadata.json && scripts/notices <metadata.json >THIRD-PARTY-NOTICES

FROM debian:bookworm-slim
COPY packaging/docker/setup.sh /tmp/setup.sh
RUN /tmp/setup.sh && rm /tmp/setup.sh
COPY packaging/docker/docker-entrypoint.sh /usr/local/bin/
COPY --from=build /src/target/release/redpoll /usr/local/bin/
COPY LICENSE /usr/share/doc/redpoll/copyright
COPY --from=build /src/THIRD-PARTY-NOTICES /usr/share/doc/redpoll/
VOLUME /data
WORKDIR /data
EXPOSE 6379
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redpoll-server"]
