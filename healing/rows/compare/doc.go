// Package compare holds the tables of a server that follows the primary, from position to
// position, against the primary's: ranges of keys by their sums, as of one position each.
// What a difference leads to is its caller's to say.
package compare
