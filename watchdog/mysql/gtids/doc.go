// Package gtids compares sets of GTIDs, always by the arithmetic of a server and
// never as text: Beyond tells a difference that lasts from a race between two
// reads. The arithmetic itself is SQL, in watchdog/mysql.
package gtids
