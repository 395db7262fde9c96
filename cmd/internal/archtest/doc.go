// Package archtest contains tests of rules for the whole source tree, such as how SQL
// identifiers are quoted and how a server's files are opened. It has no other code.
// The rules for imports are in .golangci.yml.
package archtest
