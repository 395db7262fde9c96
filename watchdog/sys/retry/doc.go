// Package retry waits, and tries again for a while.
package retry
