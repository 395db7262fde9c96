// Package deploy holds the files by which a sidecar is installed, as they are shipped.
package deploy

import "embed"

// Files are systemd's units and drop-ins, what AppArmor needs, and HAProxy's file.
//
//go:embed systemd apparmor haproxy
var Files embed.FS
