# Adds the resilver binary to a database image. The base image supplies mysqld and the
# entrypoint that initializes the datadir. Run `make build` first, then:
#   docker build --file deploy/container/Dockerfile --build-arg BASE=mariadb:11.8 --tag database bin
ARG BASE
FROM ${BASE}
# Some base images switch to mysqld's user, which must not read the secrets. resilver runs
# as root and still starts mysqld as that user.
USER root
COPY resilver /usr/bin/resilver
# The configuration is generated at every start. The link lets commands find it.
RUN mkdir -p /etc/resilver /var/lib/resilver && ln -s /run/resilver/resilver.yaml /etc/resilver/resilver.yaml
# The datadir and the sidecar's persistent state.
VOLUME /var/lib/mysql /var/lib/resilver
# `backup undo` and the suggested `restore --to` write here, also if the root file system is read-only.
VOLUME /var/tmp
EXPOSE 3306 7373/tcp 7373/udp 7374 7375
# A data node is healthy if it is ready for reads or writes, and an arbiter if it is part of a
# quorum. Uses bash because database images have no HTTP client.
HEALTHCHECK --interval=5s --timeout=3s --start-period=5m CMD ["bash", "-c", "if [[ ${RESILVER_NODE_ARBITER,,} == true ]]; then [[ $(resilver status -o json) == *'\"quorum\": true'* ]]; exit; fi; exec 3<>/dev/tcp/127.0.0.1/7375 && printf 'GET /ready HTTP/1.0\\r\\n\\r\\n' >&3 && answer=$(cat <&3) && echo \"${answer##*$'\\n'}\" && [[ $answer == *' 200 '* ]]"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/bin/resilver", "supervise", "--container", "--"]
