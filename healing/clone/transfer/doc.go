// Package transfer carries the bytes of a copy between donor and recipient. A
// tunnel joins two connections; at the recipient it begins at a loopback port
// that only one system user can reach. A framed stream carries what a backup
// tool writes, and proves its own end.
//
// It knows neither the lease nor the network between the nodes, nor what
// produces a stream: all are functions it is given.
package transfer
