// Package layout works out from a server's variables where it stores its files, and rejects layouts that cannot be
// swapped for a clone. The location of the datadir itself is checked in healing/node/datadir, and tablespace paths
// in healing/node/swap. It may import only healing/node, watchdog and config packages.
//
// Throughout the package, paths holds the server's path variables by name.
package layout
