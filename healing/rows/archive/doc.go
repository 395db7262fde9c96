// Package archive saves the transactions that exist on only one node before that node's data is quarantined. It
// finds them in the server's binary and relay logs (find.go), writes them as logs that the engine's own tool can
// replay (save.go), and verifies that none is missing. It fails if it cannot verify that.
//
// It never modifies a server's logs. It may import only healing/{rows,node},
// watchdog and config packages.
package archive
