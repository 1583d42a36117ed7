# Debian with Tidemill's package. The build context is the folder with that package.
# The base needs a C library at least as new as that of the machines that build the package and the jobs.
ARG BASE=docker.io/library/debian:bookworm-slim
FROM $BASE

# The package's folders belong to its three users, but a container has one user.
# A new volume takes the owner of the folder that it covers.
RUN --mount=type=bind,target=/mnt \
    apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates curl tini \
        systemd-standalone-sysusers systemd-standalone-tmpfiles /mnt/tidemill_*.deb \
    && rm -rf /var/lib/apt/lists/* /var/lib/tidemill-* /etc/tidemill/* \
    && groupadd --gid 9999 tidemill \
    && useradd --uid 9999 --gid 9999 --no-log-init --home-dir /var/lib/tidemill tidemill \
    && install -d -o 9999 -g 9999 /var/lib/tidemill /srv/tidemill /etc/tidemill/keys

USER 9999:9999
WORKDIR /var/lib/tidemill
EXPOSE 6121 6123 6124 8081 8082
ENTRYPOINT ["tini", "--"]
CMD ["tidemill", "--help"]
