// Package archtest tests rules that apply to the whole source tree, such as how SQL identifiers are quoted and how
// a server's files are opened. It contains only tests. The import rules are in .golangci.yml.
package archtest
