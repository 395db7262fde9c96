// Package admin implements the operator API of a sidecar, HTTP and JSON under /v1/ on a Unix socket, and its client
// for the command line. The unauthenticated port for load balancers and metrics is in watchdog/web.
//
// Start with daemon.go, which defines the requests. A command's response is a struct in the file of the same name,
// such as status.go or plan.go; cmd/internal/sidecar fills it and cmd/internal/cli prints it. The history, events,
// scan and switch commands return the watchdog's shared types unchanged. json.go encodes responses and omits
// restricted fields.
//
// The caller's uid, as reported by the kernel, determines what it may read and change, and is logged with every
// change. The package makes no decisions about replicas: it calls a [Daemon] and forwards the result or refusal. It
// may import only watchdog and config packages.
package admin
