# An image with quorumdog's Debian package. docs/install.md, "Container", shows how to run it.
#
#     podman build -t quorumdog .
#     docker build -t quorumdog -f Containerfile .

ARG BASE=debian:13-slim

FROM $BASE AS runtime
ARG DEBIAN_FRONTEND=noninteractive
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates iproute2 passwd python3 \
    && rm -rf /var/lib/apt/lists/* /var/cache/apt

FROM runtime AS build
ARG DEBIAN_FRONTEND=noninteractive
RUN apt-get update && apt-get install -y --no-install-recommends binutils make python3-venv
WORKDIR /src
COPY . .
# The image needs the libraries only for its own version of Python.
RUN make deb VERSIONS="$(py3versions --default --version)"

FROM runtime
LABEL org.opencontainers.image.title=quorumdog \
    org.opencontainers.image.description="Elects one coordinator and keeps the virtual IP on it"
# Without the units, `quorumdog init` does not recommend systemctl.
RUN --mount=type=bind,from=build,source=/src,target=/mnt dpkg --install /mnt/quorumdog_*.deb \
    && rm /usr/lib/systemd/system/quorumdog*.service
# A node must remember its votes when its container is replaced.
VOLUME /var/lib/quorumdog
# It starts as root to manage addresses. The processes that face the network drop that privilege.
CMD ["quorumdog", "run"]
