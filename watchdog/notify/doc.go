// Package notify posts the cluster's events and lasting problems to a webhook. No decision depends on it, and it may
// import only watchdog and config packages.
//
// Every node that has a webhook derives the same messages, with the same ids, from its own view (events.go,
// problems.go) and queues them (outbox.go). Each node publishes a ledger, which lists the messages that were delivered
// and the one that the node has claimed for sending. Before a node sends a message, it claims it and then reads the
// other nodes' ledgers (notifier.go). It discards the message if another node has delivered it, and waits if another
// node claims it too. Since each node claims before it reads, two nodes that reach each other never send at the same
// time.
//
// This needs neither a leader nor quorum, and a message stays queued on every node until one has delivered it. The
// price is a duplicate, with the same id, if the sender dies or is partitioned before the others have read its ledger.
//
// checker.go serves `resilver webhook test` and `resilver doctor`.
package notify
