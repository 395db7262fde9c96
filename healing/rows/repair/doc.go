// Package repair restores the rows on which a replica's applier has stopped, without a clone. The relay logs
// contain the rows that the failed transactions expect. Once those rows are restored, the transactions apply
// normally. Other rows are not changed. Start with repair.go.
//
// A marker in the datadir records what still has to be compared (marker.go). Package healing/rows/scan checks the
// affected tables for further differences, and replaces such rows through replace_live.go.
//
// Package healing/rebuild decides whether to attempt a repair, and what to do if it does not complete. It may
// import only healing/{rows,node}, watchdog and config packages.
package repair
