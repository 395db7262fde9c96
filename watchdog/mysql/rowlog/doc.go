// Package rowlog reads the rows that transactions change from the logs of a server, byte
// for byte, and writes them as BINLOG statements, by which a server takes them exactly as
// they were. It knows files and events, and no server.
//
// It is our own reader: what goes back to a server are the bytes of the log, which
// libraries turn into values of Go and do not keep.
package rowlog
