package config

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/user"
	"strconv"
	"strings"

	"resilver/config/quote"
	"resilver/config/secret"
)

// SecurityProblems reports settings that would let others join the cluster or read its traffic. The sidecar refuses to
// run with them, whereas check-config only warns.
func (c *Config) SecurityProblems() Problems {
	k := &checker{origin: c.origin}
	if c.Cluster.GossipKeyFile == "" && !c.bindsToLoopback() {
		k.report("cluster.gossip_key_file", "no gossip key is set and cluster.bind is not a loopback address, so any host could join",
			"create a key with `resilver certs init`, and set cluster.gossip_key_file to its path")
	}
	if !c.Cluster.TLS.Configured() {
		k.report("cluster.tls", "the peer port has no certificates",
			"create them with `resilver certs init` and `resilver certs issue`, and set ca, cert and key in cluster.tls")
	}
	return k.found
}

// Warnings returns the settings that are valid but probably unintended, including [Config.SecurityProblems].
func (c *Config) Warnings() Problems {
	k := &checker{origin: c.origin, found: c.SecurityProblems()}
	if d, limit := c.Rebuild.Deadlines["stop"], c.Lease.CriticalMax; d > limit {
		k.report("rebuild.deadlines.stop", fmt.Sprintf("%s exceeds lease.critical_max (%s), so a hung shutdown opens the circuit breaker before this deadline expires", d, limit), "lower it, or raise lease.critical_max")
	}
	if _, err := user.Lookup(c.Donor.OSUser); err != nil && os.Geteuid() == 0 && !c.Node.Arbiter {
		k.report("donor.os_user", fmt.Sprintf("system user %s does not exist, so %s cannot be a donor", c.Donor.OSUser, c.Node.Name),
			"create the user without a login shell or home directory, or set another user")
	}
	for path, names := range map[string][]string{"admin.readers": c.Admin.Readers, "admin.writers": c.Admin.Writers} {
		for i, name := range names {
			if !accountExists(name) {
				k.report(fmt.Sprintf("%s[%d]", path, i), name+" is not a user or group on "+c.Node.Name, "correct the name; a group begins with %")
			}
		}
	}

	k.found = append(k.found, c.PasswordWarnings()...)
	c.checkWebhookFileExists(k)
	c.checkBackupFiles(k)
	c.checkReplicationTLSFiles(k)
	k.checkExecutable("node.on_role", c.Node.OnRole)
	k.checkExecutable("mysql.service.start", c.MySQL.Service.Start)
	k.checkExecutable("mysql.service.stop", c.MySQL.Service.Stop)
	k.checkExecutable("mysql.service.status", c.MySQL.Service.Status)

	k.found = append(k.found, c.origin.invisible...)
	k.found.sort()
	return k.found
}

// PasswordWarnings returns the part of [Config.Warnings] that concerns the contents of password files.
func (c *Config) PasswordWarnings() Problems {
	k := &checker{origin: c.origin}
	for path, file := range map[string]string{"mysql.password_file": c.MySQL.PasswordFile, "mysql.replication.password_file": c.MySQL.Replication.PasswordFile} {
		if stray := secret.StrayCharacters(file); stray != "" {
			k.report(path, stray, secret.StrayFix)
		}
	}
	k.found.sort()
	return k.found
}

// checkReplicationTLSFiles reports the files of mysql.replication.tls that are missing or do not belong together. They
// are only warnings, because the files may be in a datadir that the sidecar must first put back.
func (c *Config) checkReplicationTLSFiles(k *checker) {
	files := c.MySQL.Replication.TLS
	for key, file := range map[string]string{"ca": files.CA, "cert": files.Cert, "key": files.Key} {
		info, err := os.Stat(file)
		switch path := "mysql.replication.tls." + key; {
		case file == "":
		case errors.Is(err, fs.ErrNotExist):
			k.report(path, file+" does not exist, so resilver does not use it", "install the file so that mysqld can read it, or correct the path")
			files.Cert = ""
		case err == nil && !info.Mode().IsRegular():
			k.report(path, file+" is not a regular file", "use the path of the PEM file")
			files.Cert = ""
		}
	}
	if files.Cert == "" {
		return
	}

	// Only mysqld must be able to read the key.
	if _, err := tls.LoadX509KeyPair(files.Cert, files.Key); err != nil && !errors.Is(err, fs.ErrPermission) {
		k.report("mysql.replication.tls", "cert and key are not a usable pair: "+err.Error(), "use a PEM certificate and its unencrypted private key")
	}
}

// checkExecutable reports a problem with the configuration key at path if its command, argv, does not name an
// executable file. Callers use it only for warnings: the file may be deployed later, and a missing hook script must not
// keep the sidecar down.
func (k *checker) checkExecutable(path string, argv []string) {
	if len(argv) == 0 {
		return
	}

	file := argv[0]
	info, err := os.Stat(file)
	switch {
	case errors.Is(err, fs.ErrNotExist) && strings.Contains(file, " "):
		k.report(path, fmt.Sprintf("executable %q does not exist", file), "correct the path, and separate arguments with commas: [/path/to/script, argument]")
	case errors.Is(err, fs.ErrNotExist):
		k.report(path, fmt.Sprintf("executable %q does not exist", file), "install it, or correct the path")
	case err != nil:
		k.report(path, fmt.Sprintf("cannot check executable %q: %v", file, errors.Unwrap(err)), "make sure that the sidecar's user can access it")
	case !info.Mode().IsRegular():
		k.report(path, fmt.Sprintf("%q is not a regular file", file), "use the path of an executable")
	case info.Mode().Perm()&0o111 == 0: // any bit, since the sidecar may run as another user
		k.report(path, fmt.Sprintf("%q is not executable", file), "run `chmod +x "+quote.Shell(file)+"`")
	}
}

// accountExists reports whether this host has a user of that name, or a group if it begins with %. A numeric id is
// always accepted.
func accountExists(name string) bool {
	id, isGroup := strings.CutPrefix(name, "%")
	_, err := strconv.ParseUint(id, 10, 32)
	switch {
	case err == nil:
	case isGroup:
		_, err = user.LookupGroup(id)
	default:
		_, err = user.Lookup(id)
	}
	return err == nil
}

// bindsToLoopback reports whether no other host can reach the cluster's ports.
func (c *Config) bindsToLoopback() bool {
	bind, err := netip.ParseAddr(c.Cluster.Bind)
	return err == nil && bind.IsLoopback()
}
