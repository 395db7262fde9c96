// Package scan compares all rows of a replica with the primary's, again and again, while the
// replica serves: every table once in scan.every. Rows that this replica alone lacks, or has
// otherwise, are given the primary's values; everything else is an operator's to decide.
//
// Which ranges differ is found out by package healing/rows/compare, and rows are written by package
// healing/rows/repair, under the lease. What was found, and how far it came, is in
// state_dir/scan.json: state.go. A copy is compared the same way while it is rehearsed: copy.go.
package scan
