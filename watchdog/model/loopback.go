package model

import "net"

// IsLocalOnly reports whether a server's address (host:port) is a loopback address although the sidecar advertises
// another host. The nodes then run on different hosts, so that address leads each of them to its own server.
func IsLocalOnly(address, advertisedHost string) bool {
	host, _, _ := net.SplitHostPort(address)
	return net.ParseIP(host).IsLoopback() && !net.ParseIP(advertisedHost).IsLoopback()
}
