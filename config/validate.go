package config

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/config/secret"
)

// serviceUnitName matches the name of a systemd service; see systemd.unit(5).
var serviceUnitName = regexp.MustCompile(`^[A-Za-z0-9:_.@\\-]+\.service$`)

// maxSocketPath limits the admin socket's path. The kernel allows 107 bytes, and the socket is first bound under a
// longer temporary name.
const maxSocketPath = 90

// stepsWithDeadline are the steps that rebuild.deadlines may name. A swap always runs to completion, and the final
// step, settle, is retried until it succeeds.
var stepsWithDeadline = []string{"preflight", "repair", "quarantine", "stage", "prepare", "own", "rehearse",
	"stop", "start", "attach", "verify"}

// minDeadline applies to the steps in which the replica is out of service. A deadline that no server can meet would
// roll every rebuild back, or leave the new server offline. In earlier steps it only abandons the clone.
var minDeadline = map[string]time.Duration{"stop": 10 * time.Second, "start": 30 * time.Second, "attach": 10 * time.Second, "verify": 10 * time.Second}

// minScanInterval is the smallest meaningful scan.every.
const minScanInterval = 10 * time.Second

// minStallTimeout allows for a server that has just started, or a donor that is about to send.
const minStallTimeout = 10 * time.Second

// validate checks the values and the files that they name.
func (c *Config) validate() Problems {
	k := &checker{origin: c.origin}
	c.checkFiles(k)
	return append(c.validateValues(), k.found...)
}

// validateValues checks only the values, and accesses no file.
func (c *Config) validateValues() Problems {
	k := &checker{origin: c.origin}
	c.checkCluster(k)
	c.checkMySQL(k)
	c.checkNode(k)
	c.checkProbe(k)
	c.checkArbiter(k)
	c.checkVirtualIP(k)
	c.checkPolicy(k)
	c.checkRebuild(k)
	c.checkRepairScanVerify(k)
	c.checkDonor(k)
	k.requirePositive("quarantine.keep", c.Quarantine.Keep)
	c.checkBackup(k)
	c.checkSidecar(k)
	return k.found
}

func (c *Config) checkCluster(k *checker) {
	if c.Cluster.Name == "" {
		k.report("cluster.name", "a cluster name is required", "set the same name on every node")
	}
	if len(c.Cluster.Join) == 0 {
		k.report("cluster.join", "the list is empty", "list the gossip address (host:port) of every node")
	}
	for i, a := range c.Cluster.Join {
		path := fmt.Sprintf("cluster.join[%d]", i)
		k.requireAddress(path, a, false)
		if slices.Index(c.Cluster.Join, a) < i {
			k.report(path, a+" is in the list twice", "remove one")
		}
	}

	if _, err := netip.ParseAddr(c.Cluster.Bind); err != nil {
		k.report("cluster.bind", fmt.Sprintf("%q is not an IP address", c.Cluster.Bind), "use an IP address without a port, or 0.0.0.0 for all interfaces")
	}
	if a := c.Cluster.Advertise; a != "" {
		if ip, err := netip.ParseAddr(a); err != nil || ip.IsUnspecified() {
			k.report("cluster.advertise", fmt.Sprintf("%q is not an IP address that other nodes can connect to", a), "use an IP address without a port, or leave it empty")
		}
	}
	k.requirePort("cluster.gossip_port", c.Cluster.GossipPort)
	k.requirePort("cluster.peer_port", c.Cluster.PeerPort)
	if c.Cluster.GossipPort == c.Cluster.PeerPort {
		k.report("cluster.peer_port", "conflicts with cluster.gossip_port", "choose a different TCP port")
	}
	if t := c.Cluster.TLS; !t.Configured() && t != (TLS{}) {
		k.report("cluster.tls", "only some of ca, cert and key are set", "set all three")
	}

	k.requirePositive("lease.ttl", c.Lease.TTL)
	k.requirePositive("lease.critical_max", c.Lease.CriticalMax)
	k.requireLonger("lease.critical_max", c.Lease.CriticalMax, "lease.ttl", c.Lease.TTL)
}

func (c *Config) checkMySQL(k *checker) {
	m := c.MySQL
	k.requirePath("mysql.socket", m.Socket, true)
	if m.User == "" {
		k.report("mysql.user", "a MySQL account is required", "use the account from `resilver grants`")
	}

	k.requireOneOf("mysql.service.kind", m.Service.Kind, ServiceSystemd, ServiceSupervise, ServiceCommand)
	if !serviceUnitName.MatchString(m.Service.Unit) {
		k.report("mysql.service.unit", fmt.Sprintf("%q is not a systemd service name", m.Service.Unit), "use the full name that `systemctl status` shows, such as mysql.service")
	}
	for _, cmd := range []struct {
		key  string
		argv []string
	}{{"start", m.Service.Start}, {"stop", m.Service.Stop}, {"status", m.Service.Status}} {
		path := "mysql.service." + cmd.key
		switch {
		case m.Service.Kind == ServiceCommand && len(cmd.argv) == 0:
			k.report(path, "required if mysql.service.kind is command", "use a list of the executable and its arguments (no shell is used)")
		case m.Service.Kind == ServiceCommand && !filepath.IsAbs(cmd.argv[0]):
			k.report(path+"[0]", fmt.Sprintf("%q is not an absolute path", cmd.argv[0]), "use the full path of the executable")
		case m.Service.Kind != ServiceCommand && len(cmd.argv) > 0:
			k.report(path, "allowed only if mysql.service.kind is command", "remove it, or set mysql.service.kind: command")
		}
	}

	if (m.Replication.User == "") != (m.Replication.PasswordFile == "") {
		k.report("mysql.replication", "only one of user and password_file is set", "set both or neither")
	}

	files := m.Replication.TLS
	k.requirePath("mysql.replication.tls.ca", files.CA, false)
	k.requirePath("mysql.replication.tls.cert", files.Cert, false)
	k.requirePath("mysql.replication.tls.key", files.Key, false)
	if (files.Cert == "") != (files.Key == "") {
		k.report("mysql.replication.tls", "only one of cert and key is set", "set both or neither")
	}
}

func (c *Config) checkNode(k *checker) {
	if argv := c.Node.OnRole; len(argv) > 0 && !filepath.IsAbs(argv[0]) {
		k.report("node.on_role[0]", fmt.Sprintf("%q is not an absolute path", argv[0]), "use the full path of the executable")
	}
	k.requireOneOf("node.candidate", c.Node.Candidate, CandidateAuto, CandidateNever)
	k.requirePositive("node.on_role_timeout", c.Node.OnRoleTimeout)
}

func (c *Config) checkProbe(k *checker) {
	k.requirePositive("probe.interval", c.Probe.Interval)
	k.requirePositive("probe.timeout", c.Probe.Timeout)
	k.requireLonger("probe.interval", c.Probe.Interval, "probe.timeout", c.Probe.Timeout)
}

// checkArbiter reports a problem if an arbiter's configuration names a database password file. An arbiter only votes,
// and often runs on a less protected host.
func (c *Config) checkArbiter(k *checker) {
	if !c.Node.Arbiter {
		return
	}
	if c.MySQL.PasswordFile != "" {
		k.report("mysql.password_file", "an arbiter must not hold a database password", "remove this key and the file")
	}
	if c.MySQL.Replication.PasswordFile != "" {
		k.report("mysql.replication", "an arbiter must not hold a database password", "remove this section and its password file")
	}
	if c.MySQL.Replication.TLS.Key != "" {
		k.report("mysql.replication.tls", "an arbiter must not hold a key for database logins", "remove this section and its key file")
	}
}

func (c *Config) checkRebuild(k *checker) {
	r := c.Rebuild
	if len(r.Methods) == 0 {
		k.report("rebuild.methods", "the list is empty", "use [auto]")
	}
	for i, m := range r.Methods {
		k.requireOneOf(fmt.Sprintf("rebuild.methods[%d]", i), m, MethodAuto, MethodClone, MethodMariabackup, MethodXtrabackup)
		if slices.Index(r.Methods, m) < i {
			k.report(fmt.Sprintf("rebuild.methods[%d]", i), m+" is in the list twice", "remove one")
		}
	}

	k.requirePath("rebuild.staging_dir", r.StagingDir, false)
	k.requireOneOf("rebuild.old_server", r.OldServer, OldServerKill, OldServerShutdown)
	k.requireOneOf("rebuild.server_uuid", r.ServerUUID, ServerUUIDKeep, ServerUUIDNew)
	for i, name := range r.Preserve {
		path := fmt.Sprintf("rebuild.preserve[%d]", i)
		if _, err := filepath.Match(name, "x"); err != nil || name == "" || name == "." || name == ".." || strings.Contains(name, "/") {
			k.report(path, fmt.Sprintf("%q is not the name of a file in the datadir", name), "use a file name without a directory; the wildcards * and ? are allowed")
		} else if file := matchingDataFile(name); file != "" {
			k.report(path, fmt.Sprintf("%q would copy old data files, such as %s, into the clone", name, file), "list only files that contain settings or keys")
		}
	}

	for step, d := range r.Deadlines {
		path := "rebuild.deadlines." + step
		known := "the steps are " + strings.Join(stepsWithDeadline, ", ")
		switch {
		case step == "swap" || step == "settle":
			k.report(path, "this step always runs to completion and cannot have a deadline", "remove it; "+known)
		case !slices.Contains(stepsWithDeadline, step):
			k.report(path, "unknown rebuild step", known)
		}
		k.requireAtLeast(path, d, max(minDeadline[step], 1))
	}
	k.requireAtLeast("rebuild.stall_timeout", r.StallTimeout, minStallTimeout)

	r.Mariabackup.check(k, "rebuild.mariabackup")
	r.Xtrabackup.check(k, "rebuild.xtrabackup")
}

// checkRepairScanVerify validates the configuration sections repair, scan and verify.
func (c *Config) checkRepairScanVerify(k *checker) {
	if c.Repair.MaxRows < 0 {
		k.report("repair.max_rows", fmt.Sprintf("%d is too small", c.Repair.MaxRows), "use a positive number, or 0 to turn off row repair")
	}
	if c.Scan.Every != 0 {
		k.requireAtLeast("scan.every", c.Scan.Every, minScanInterval)
	}

	k.requireOneOf("verify.checksum", c.Verify.Checksum, ChecksumOff, ChecksumSample, ChecksumFull)
	k.requirePositive("verify.sample", c.Verify.Sample)
	k.requirePositive("verify.max_lag", c.Verify.MaxLag)
	k.requireNotNegative("verify.census", c.Verify.Census)
	k.requireAtLeast("verify.stall", c.Verify.Stall, minStallTimeout)
	k.requireLonger("lease.critical_max", c.Lease.CriticalMax, "verify.stall", c.Verify.Stall)
	for i, pattern := range c.Verify.Exclude {
		if !isTablePattern(pattern) {
			k.report(fmt.Sprintf("verify.exclude[%d]", i), fmt.Sprintf("%q is not a valid schema or table pattern", pattern), "use SCHEMA or SCHEMA.TABLE, without quotes; * matches any text and ? matches one character")
		}
	}
}

func (c *Config) checkDonor(k *checker) {
	k.requireOneOf("donor.primary", c.Donor.Primary, PrimaryNever, PrimaryLastResort, PrimaryAllowed)
	k.requirePositive("donor.max_lag", c.Donor.MaxLag)
	if c.Donor.OSUser == "" {
		k.report("donor.os_user", "a system user is required", "set the dedicated user that connects to mysqld's socket for cloning")
	}
}

// isTablePattern reports whether pattern is a valid SCHEMA or SCHEMA.TABLE pattern for the configuration key
// verify.exclude. It rejects quotes, separators and other wildcard syntax from SQL or the shell, which would silently
// match no table.
func isTablePattern(pattern string) bool {
	schema, table, hasTable := strings.Cut(pattern, ".")
	return schema != "" && (table != "" || !hasTable) && !strings.ContainsAny(pattern, "`'\"%,;[]{}\\ \t\r\n")
}

// maxParallel is more threads than any clone can use.
const maxParallel = 64

// minPrepareMemory is the least memory with which a backup can be prepared.
const minPrepareMemory = 16 << 20

// check validates the thread count and the memory setting of a backup tool. path is the tool's configuration section.
// Args is validated by the package that runs the tool.
func (t Tool) check(k *checker, path string) {
	if t.Parallel < 1 || t.Parallel > maxParallel {
		k.report(path+".parallel", fmt.Sprintf("%d is not a valid thread count", t.Parallel), fmt.Sprintf("use 1 to %d", maxParallel))
	}
	if t.UseMemory != 0 && t.UseMemory < minPrepareMemory {
		k.report(path+".use_memory", fmt.Sprintf("%v is too small", t.UseMemory), "use 16MiB or more, or 0 to let resilver choose")
	}
}

// checkSidecar checks the sidecar's own sockets, logging and state directory.
func (c *Config) checkSidecar(k *checker) {
	k.requirePath("admin.socket", c.Admin.Socket, true)
	if len(c.Admin.Socket) > maxSocketPath {
		k.report("admin.socket", fmt.Sprintf("the socket path is %d bytes long, over the limit of %d", len(c.Admin.Socket), maxSocketPath), "choose a shorter one")
	}
	for path, names := range map[string][]string{"admin.readers": c.Admin.Readers, "admin.writers": c.Admin.Writers} {
		for i, name := range names {
			if strings.TrimPrefix(name, "%") == "" {
				k.report(fmt.Sprintf("%s[%d]", path, i), "the name is empty", "use a user name, or %group for a group")
			}
		}
	}

	if c.HTTP.Listen != "" {
		k.requireAddress("http.listen", c.HTTP.Listen, true)
	}
	k.requirePath("http.web_config", c.HTTP.WebConfig, false)
	c.checkNotify(k)
	k.requireOneOf("log.level", c.Log.Level, "debug", "info", "warn", "error")
	k.requireOneOf("log.format", c.Log.Format, FormatText, FormatJSON)
	k.requirePath("state_dir", c.StateDir, true)
}

// checkFiles checks that the files that c names exist and have safe permissions, without reading them.
func (c *Config) checkFiles(k *checker) {
	for path, file := range map[string]string{
		"cluster.gossip_key_file":         c.Cluster.GossipKeyFile,
		"cluster.tls.key":                 c.Cluster.TLS.Key,
		"mysql.password_file":             c.MySQL.PasswordFile,
		"mysql.replication.password_file": c.MySQL.Replication.PasswordFile,
	} {
		if file == "" {
			continue
		}
		k.requirePath(path, file, false)
		switch err := secret.CheckFile(file); {
		case errors.Is(err, fs.ErrNotExist):
			k.report(path, file+" does not exist", "create it with mode 0600")
		case errors.Is(err, fs.ErrPermission):
			k.report(path, file+" is not accessible to the current user", "run the check as the user that runs the sidecar")
		case errors.Is(err, secret.ErrExposed):
			k.report(path, err.Error(), "chmod 600 "+quote.Shell(file))
		case err != nil:
			k.report(path, err.Error(), "store the secret in that file")
		}
	}

	for path, file := range map[string]string{"cluster.tls.ca": c.Cluster.TLS.CA, "cluster.tls.cert": c.Cluster.TLS.Cert} {
		if file == "" {
			continue
		}
		k.requirePath(path, file, false)
		if info, err := os.Stat(file); err != nil {
			k.report(path, fmt.Sprintf("%s is not accessible: %v", file, errors.Unwrap(err)), "create it with `resilver certs`")
		} else if !info.Mode().IsRegular() {
			k.report(path, file+" is not a regular file", "use the path of the PEM file")
		}
	}
}
