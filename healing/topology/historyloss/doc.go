// Package historyloss remembers what the primary had executed, and notices where a
// primary has less than that.
package historyloss
