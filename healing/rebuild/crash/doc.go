// Package crash tests a rebuild by interrupting it at every point. It contains only tests, which `make crash` runs
// in two minutes. The sidecar is a separate process that runs the real healer on real directories and is really
// killed. The parent test simulates mysqld, its service manager and the rest of the cluster.
//
// A test case combines a rebuild order, a file layout, and a fault at a named point or at any call. A
// failed case prints the steps that led to it, the sidecars' output and all remaining files.
package crash
