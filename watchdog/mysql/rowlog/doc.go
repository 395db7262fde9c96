// Package rowlog reads row changes from a server's logs byte for byte, and writes them as BINLOG statements that a
// server applies exactly. It works on files, and reads an encrypted binary log through a [Server]. Start with open.go
// and reader.go.
//
// It has its own parser because the original bytes must go back to the server, and existing libraries discard them
// after decoding to Go values. It may import only watchdog and config packages.
package rowlog
