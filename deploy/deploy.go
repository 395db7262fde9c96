// Package deploy embeds the files that install a sidecar, exactly as they are shipped. It imports no other package
// of this module.
package deploy

import "embed"

// Files are systemd's units and drop-ins, what AppArmor needs, and the examples for HAProxy and ProxySQL.
//
//go:embed systemd apparmor haproxy proxysql
var Files embed.FS
