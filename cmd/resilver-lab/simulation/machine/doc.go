// Package machine simulates Linux hosts and the network between them, beneath unmodified Go programs. All of it runs in
// one synctest bubble, and the same seed gives the same run.
//
// A simulated process is a group of goroutines. It uses packages os, net and time as usual; the build overlay (see
// package overlay) sends those calls here. A process that is killed or stopped simply gets no more turns, so it can
// end between any two system calls, and runs no deferred function.
//
// Only one goroutine runs at a time, and only until it blocks. Nothing in this package or its callers therefore needs a
// lock.
//
// Files are real, in a temporary directory. Sockets are not: nothing leaves the process.
//
// Start with machine.go. Then:
//   - host.go: power, suspension and clocks
//   - process.go, syscalls_process.go: processes and signals
//   - network.go, stream.go, listener.go, datagram.go: links and sockets
//   - disk.go, syscalls_disk.go: full and hung disks, and what a power failure loses
//   - runtime.go: the calls into the patched runtime
package machine
