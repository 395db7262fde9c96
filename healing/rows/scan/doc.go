// Package scan periodically compares all rows of a serving replica with the primary's, each table once per
// scan.every. Rows that are missing or different on this replica alone get the primary's values. Any other
// difference is left to an operator.
//
// Package healing/rows/compare finds the ranges that differ, and healing/rows/repair writes the rows under the
// rebuild lease. Start with scan.go. priority.go chooses the next tables, state.go stores findings and progress in
// state_dir/scan.json, and clone.go runs the same comparison on a clone during its test-start.
//
// It may import only healing/{rows,node}, watchdog and config packages.
package scan
