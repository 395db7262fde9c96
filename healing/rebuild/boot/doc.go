// Package boot is what resilver has to say right before mysqld starts, with or
// without a sidecar: the start guard forbids a start on half exchanged data, and
// Finish makes a datadir fit to be started on after the machine went down in the
// middle of a swap.
package boot
