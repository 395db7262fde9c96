// Package retention finds out, at the primary, which replicas will soon no longer
// find in its binary logs what they lack. It keeps no log, and heals nothing.
package retention
