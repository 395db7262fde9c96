// Package crash disturbs a rebuild at every point, in two minutes: `make crash`.
// The sidecar is a process of its own that runs the real Healer and is really
// killed, on real directories; mysqld, its manager and the rest of the cluster
// are modelled by the test that started it. It holds tests only.
//
// A cell is an order, a layout of the server's files, and a blow at a point or
// at any call. What the world of a test sees is told by a failed cell: the
// steps to it, what the sidecars said, and all files that are left.
package crash
