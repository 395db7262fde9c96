// Package retry provides cancellable waits and time-limited retries. It imports no other package of this module.
package retry
