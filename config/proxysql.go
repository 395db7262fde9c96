package config

import (
	"fmt"
	"io"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// NoHostgroup marks a hostgroup that is not configured. Zero is a valid hostgroup.
const NoHostgroup = -1

// ProxySQL is the configuration of `resilver proxysql`. deploy/proxysql/proxysql.yaml describes the keys.
type ProxySQL struct {
	Admin      ProxySQLAdmin      `yaml:"proxysql"`
	Hostgroups ProxySQLHostgroups `yaml:"hostgroups"`
	// Servers maps each node's name to the host:port of its mysqld, as spelled in mysql_servers.
	Servers  map[string]string `yaml:"servers"`
	MaxLag   time.Duration     `yaml:"max_lag"`
	Sidecars ProxySQLSidecars  `yaml:"sidecars"`
	Log      Log               `yaml:"log"`
}

// ProxySQLAdmin is the login to ProxySQL's admin interface.
type ProxySQLAdmin struct {
	Address      string `yaml:"address"` // host:port, or the absolute path of a socket
	User         string `yaml:"user"`
	PasswordFile string `yaml:"password_file"`
}

// IsSocket reports whether Address is a Unix socket.
func (a ProxySQLAdmin) IsSocket() bool { return strings.HasPrefix(a.Address, "/") }

// ProxySQLHostgroups are the hostgroups of one cluster.
type ProxySQLHostgroups struct {
	Writer int `yaml:"writer"`
	Reader int `yaml:"reader"` // may be NoHostgroup
}

// ProxySQLSidecars says how to reach the sidecars' health checks.
type ProxySQLSidecars struct {
	Port      int               `yaml:"port"`
	Addresses map[string]string `yaml:"addresses"` // by node, if not the server's host and Port
	Interval  time.Duration     `yaml:"interval"`
	Timeout   time.Duration     `yaml:"timeout"`
	TLS       bool              `yaml:"tls"`
	CAFile    string            `yaml:"ca_file"`
	CertFile  string            `yaml:"cert_file"`
	KeyFile   string            `yaml:"key_file"`
}

// DefaultProxySQL returns the default configuration of `resilver proxysql`. The writer hostgroup and the servers have
// no default, and must be set.
func DefaultProxySQL() *ProxySQL {
	return &ProxySQL{
		Admin:      ProxySQLAdmin{Address: "127.0.0.1:6032", User: "admin", PasswordFile: "/etc/resilver/proxysql.password"},
		Hostgroups: ProxySQLHostgroups{Writer: NoHostgroup, Reader: NoHostgroup},
		MaxLag:     10 * time.Second,
		Sidecars:   ProxySQLSidecars{Port: 7375, Interval: 100 * time.Millisecond, Timeout: time.Second},
		Log:        Default().Log,
	}
}

// LoadProxySQL reads and validates the configuration of `resilver proxysql`, on top of its defaults. name is the file
// name for messages. If the configuration is invalid, the error is a [Problems] that lists every mistake. It opens none
// of the files that the configuration names.
func LoadProxySQL(r io.Reader, name string) (*ProxySQL, error) {
	data, err := readText(r, name)
	if err != nil {
		return nil, err
	}

	cfg := DefaultProxySQL()
	source := origin{file: name, text: data, positions: map[string]position{}}
	problems, readable := source.decode(data, cfg)
	if readable {
		k := &checker{origin: source}
		cfg.check(k)
		problems = source.blameInvisible(append(problems, dropKnownPaths(k.found, problems)...))
	} else {
		problems = append(source.invisibleInText(), problems...)
	}

	problems.sort()
	if err := problems.err(); err != nil {
		return nil, err
	}
	return cfg, nil
}

// SidecarAddress returns the host:port of a node's health checks.
func (c *ProxySQL) SidecarAddress(node string) string {
	if address, found := c.Sidecars.Addresses[node]; found {
		return address
	}
	host, _, _ := net.SplitHostPort(c.Servers[node]) // validated when loaded
	return net.JoinHostPort(host, strconv.Itoa(c.Sidecars.Port))
}

func (c *ProxySQL) check(k *checker) {
	if c.Admin.IsSocket() {
		k.requirePath("proxysql.address", c.Admin.Address, true)
	} else {
		k.requireAddress("proxysql.address", c.Admin.Address, false)
	}
	if c.Admin.User == "" {
		k.report("proxysql.user", "a user is required", "use one from ProxySQL's admin-admin_credentials")
	}
	k.requirePath("proxysql.password_file", c.Admin.PasswordFile, true)

	c.Hostgroups.check(k)
	c.checkServers(k)
	c.checkSidecars(k)
	k.requirePositive("max_lag", c.MaxLag)
	k.requireOneOf("log.level", c.Log.Level, "debug", "info", "warn", "error")
	k.requireOneOf("log.format", c.Log.Format, FormatText, FormatJSON)
}

func (h ProxySQLHostgroups) check(k *checker) {
	if h.Writer < 0 {
		k.report("hostgroups.writer", "a hostgroup is required", "use the hostgroup_id that receives writes, such as 10")
	}
	if h.Reader < NoHostgroup {
		k.report("hostgroups.reader", fmt.Sprintf("%d is not a valid hostgroup", h.Reader), "use 0 or more, or remove the key")
	}
	if h.Reader >= 0 && h.Reader == h.Writer {
		k.report("hostgroups.reader", "it is the same as hostgroups.writer", "use another hostgroup, or remove the key")
	}
}

// plainAddress keeps quotes out of the admin statements, and gives each port one spelling.
var plainAddress = regexp.MustCompile(`^[\w.:\[\]-]+:[1-9][0-9]*$`)

func (c *ProxySQL) checkServers(k *checker) {
	if len(c.Servers) == 0 {
		k.report("servers", "no servers are listed", "add a line such as `db1: 10.0.0.11:3306` for each database node")
	}

	nodeAt := map[string]string{}
	for _, node := range slices.Sorted(maps.Keys(c.Servers)) {
		path, address := "servers."+node, c.Servers[node]
		switch {
		case !plainAddress.MatchString(address):
			k.report(path, fmt.Sprintf("%q is not a valid address", address), "use host:port")
		case nodeAt[address] != "":
			k.report(path, "it has the same address as "+nodeAt[address], "list each server once")
		default:
			k.requireAddress(path, address, false)
			nodeAt[address] = node
		}
	}
}

func (c *ProxySQL) checkSidecars(k *checker) {
	s := c.Sidecars
	k.requirePort("sidecars.port", s.Port)
	for node, address := range s.Addresses {
		path := "sidecars.addresses." + node
		k.requireAddress(path, address, false)
		if _, found := c.Servers[node]; !found {
			k.report(path, "this node is not listed in servers", "add it there, or remove this line")
		}
	}

	// The polling interval has an upper limit. At a switchover, the primary waits for load balancers to stop sending it
	// clients, but only for those that have polled its health check in the last two seconds.
	k.requireAtLeast("sidecars.interval", s.Interval, 10*time.Millisecond)
	k.requireAtMost("sidecars.interval", s.Interval, time.Second)
	k.requireAtLeast("sidecars.timeout", s.Timeout, 100*time.Millisecond)
	k.requireAtMost("sidecars.timeout", s.Timeout, 10*time.Second)

	for path, file := range map[string]string{"sidecars.ca_file": s.CAFile, "sidecars.cert_file": s.CertFile, "sidecars.key_file": s.KeyFile} {
		k.requirePath(path, file, false)
		if file != "" && !s.TLS {
			k.report(path, "it has no effect without TLS", "set sidecars.tls: true, or remove this line")
		}
	}
	if (s.CertFile == "") != (s.KeyFile == "") {
		k.report("sidecars.cert_file", "a client certificate needs both cert_file and key_file", "set both or neither")
	}
}
