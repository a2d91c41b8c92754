# An image of Whisp with Node.js and Python, from the tarball of `./dev dist`; see docs/operate/run-in-docker.md.
#
#   docker build -t whisp -f deploy/Dockerfile target/packages

# Debian or Ubuntu, at least as new as the system that built the tarball.
ARG BASE=debian:12-slim

FROM ${BASE} AS runtime
# passt connects the sandboxes of an unprivileged container, and iptables those of a privileged one, which also
# formats their scratch disks with e2fsprogs. The second line of packages installs and compiles projects' dependencies.
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        ca-certificates e2fsprogs iptables libssl3 nodejs passt python3 tini \
        g++ git make npm python3-dev python3-venv \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --user-group --no-create-home --home-dir /var/lib/whisp --shell /usr/sbin/nologin whisp \
    && install -d -m 700 -o whisp -g whisp /var/lib/whisp

FROM runtime AS build
ADD whisp-*.tar.gz /dist/
# Fails if the context holds several versions.
RUN mv -T /dist/whisp-* /whisp && /whisp/bin/whisp --version
RUN mkdir -p /opt/whisp/runtimes && printf '[runtimes]\ndir = "/opt/whisp/runtimes"\n' >/etc/whisp.toml
# The libraries of OpenWhisk's images come from npm and PyPI.
ARG STOCK_LIBRARIES=true
RUN if [ "$STOCK_LIBRARIES" != false ]; then /whisp/bin/whisp runtimes install --config /etc/whisp.toml; fi

FROM runtime
COPY --from=build /opt/whisp /opt/whisp
COPY --from=build /etc/whisp.toml /etc/whisp.toml
COPY --from=build /whisp /usr/local
ENV WHISP_CONFIG=/etc/whisp.toml WHISP_DATA_DIR=/var/lib/whisp WHISP_API_ADDR=0.0.0.0:3233
USER 10001:10001
VOLUME /var/lib/whisp
# The API, the dashboard (with WHISP_DASHBOARD_ADDR) and cluster traffic (with WHISP_CLUSTER_ADDR).
EXPOSE 3233 3280 7233 7233/udp
# With --json, a node that has started is healthy. A restart would not mend an error of its cluster.
HEALTHCHECK --interval=5s --timeout=10s --start-period=2m CMD ["whisp", "status", "--json"]
ENTRYPOINT ["tini", "--", "whisp"]
CMD ["start"]
