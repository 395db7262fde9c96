# Configuration of `resilver proxysql`, for /etc/resilver/proxysql.yaml. See docs/proxysql.md.
# hostgroups.writer and servers are required. The other values are the defaults, except
# hostgroups.reader. Restart resilver-proxysql.service after a change.

proxysql:
  # ProxySQL's admin interface: host:port, or the path of a socket.
  address: 127.0.0.1:6032
  user: admin
  # Must have mode 0600 and belong to the user that runs the command.
  password_file: /etc/resilver/proxysql.password

# These must not be listed in mysql_replication_hostgroups.
hostgroups:
  writer: 10
  reader: 20 # omit it if ProxySQL sends everything to the primary

# Each database node's name (node.name) and the address of its mysqld, spelled exactly as in
# mysql_servers. Do not list an arbiter.
servers:
  db1: 10.0.0.11:3306
  db2: 10.0.0.12:3306
  db3: 10.0.0.13:3306

# A replica that lags more than this leaves the reader hostgroup.
max_lag: 10s

sidecars:
  # The port of http.listen, on the host of each server.
  port: 7375
  # Other addresses, for sidecars that are not on that host and port.
  # addresses: {db1: 10.0.1.11:7375}

  # How often to ask which node is the primary; at most 1s.
  interval: 100ms
  # A sidecar that takes longer to answer counts as unreachable.
  timeout: 1s

  # Set this if http.web_config enables TLS on the sidecars.
  tls: false
  # The CA of their certificates; the default is the system's CAs.
  # ca_file: /etc/resilver/http-ca.pem
  # A client certificate, if they require one.
  # cert_file: /etc/resilver/proxysql-cert.pem
  # key_file: /etc/resilver/proxysql-key.pem

log:
  level: info # debug, info, warn or error
  format: text # or json
