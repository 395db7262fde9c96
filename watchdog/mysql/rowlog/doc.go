// Package rowlog reads row changes from a server's logs byte for byte, and writes them as BINLOG statements that a
// server applies exactly. It works on files and never connects to a server. Start with reader.go.
//
// It has its own parser because the original bytes must go back to the server, and existing libraries discard them
// after decoding to Go values. It may import only watchdog and config packages.
package rowlog
