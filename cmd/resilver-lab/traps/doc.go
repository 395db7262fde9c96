// Package traps lists in traps.txt the mistakes that resilver must survive, each with the tests that cover it. Its
// only code is a test that those tests exist.
package traps
