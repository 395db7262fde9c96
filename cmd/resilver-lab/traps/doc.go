// Package traps lists, in traps.txt, the mistakes that resilver must survive, each with
// the tests that prove it. It has a test alone, which holds that these are there.
package traps
