// Package peer implements the server and client of the single TLS port between sidecars. It owns the cluster's
// certificates and the names in them, and uses ALPN to separate Raft from the peer API. Start with port.go.
// server.go and routes.go serve the API, client.go and requests.go call it, and stream.go carries clones and backups.
//
// It makes no decisions: callbacks supply the valid fencing token, the node's state and the contents of a tunnel.
// It must not import watchdog/mysql, healing or cmd.
package peer
