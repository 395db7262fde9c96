# A database image with resilver in it: the image's own server, its entrypoint for the first
# start, and one program more. Built in the directory that `make build` fills:
#   docker build --file deploy/container/Dockerfile --build-arg BASE=mariadb:11.8 --tag database bin
ARG BASE
FROM ${BASE}
# Some images end as the server's user, who must not read the secrets. The server runs as that all the same.
USER root
COPY resilver /usr/bin/resilver
# So that commands in the container find the configuration, which is made at every start.
RUN mkdir -p /etc/resilver /var/lib/resilver && ln -s /run/resilver/resilver.yaml /etc/resilver/resilver.yaml
# The data, and what the sidecar must know after a restart.
VOLUME /var/lib/mysql /var/lib/resilver
EXPOSE 3306 7373/tcp 7373/udp 7374 7375
# The node may be used, for reads or writes. Database images have no HTTP client.
HEALTHCHECK --interval=5s --timeout=3s --start-period=5m CMD ["bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/7375 && printf 'GET /ready HTTP/1.0\\r\\n\\r\\n' >&3 && answer=$(cat <&3) && echo \"${answer##*$'\\n'}\" && [[ $answer == *' 200 '* ]]"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/bin/resilver", "supervise", "--container", "--"]
