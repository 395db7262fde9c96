// Package retention predicts when the primary will purge binary logs that a stopped or lagging replica
// still needs.
//
// It only warns: it neither delays the purge nor heals the replica, and it imports no other healing
// package. Start reading at [Monitor.Run].
package retention
