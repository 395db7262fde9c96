// Package repair gives a replica the rows back for which its applier has stopped, and needs
// no copy for that: what the failed transactions expect is in the relay logs, and they are
// applied as any others then. Rows that they do not meet stay as they are. Whether the tables
// of the fault hold more that differs is for package healing/rows/scan to find out, and it has the
// rows replaced here: replace_live.go.
//
// A note in the datadir says what is still to be compared: marker.go. Whether a repair is
// tried, and what follows one that comes to no end, is package healing/rebuild's.
package repair
