# The container image. See docs/operating/install.md.
#
#   docker build --build-arg REDPOLL_COMMIT="$(git rev-parse --short=8 HEAD)" -t redpoll .

ARG BUILD_IMAGE=rust:1-bookworm
ARG BASE_IMAGE=debian:bookworm-slim
# A directory of the build context with the files `redpoll` and `THIRD-PARTY-NOTICES`. If it is set,
# BuildKit skips the compilation, and does not pull BUILD_IMAGE.
ARG PREBUILT=

FROM ${BUILD_IMAGE} AS build
WORKDIR /src
COPY . .
ARG REDPOLL_COMMIT=00000000
RUN cargo build --release --locked --bin redpoll \
    && mkdir /out && strip -o /out/redpoll target/release/redpoll
RUN cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)" \
    >metadata.json && scripts/notices <metadata.json >/out/THIRD-PARTY-NOTICES

FROM scratch AS build-skipped
ARG PREBUILT
COPY ./${PREBUILT} /out/

FROM build${PREBUILT:+-skipped} AS program

FROM ${BASE_IMAGE} AS system
COPY packaging/docker/setup.sh /tmp/setup.sh
RUN /tmp/setup.sh && rm /tmp/setup.sh
COPY packaging/docker/docker-entrypoint.sh /usr/local/bin/
COPY LICENSE /usr/share/doc/redpoll/copyright
VOLUME /data
WORKDIR /data
EXPOSE 6379
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redpoll-server"]

FROM system
COPY --from=program /out/THIRD-PARTY-NOTICES /usr/share/doc/redpoll/
COPY --from=program /out/redpoll /usr/local/bin/
