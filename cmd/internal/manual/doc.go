// Package manual checks the README and the pages in docs/ against the code. It contains only tests.
//
// `make docs` generates some lists in those pages from the code; generated_test.go says which. The other tests check
// that links resolve, that the commands, flags, keys and tests that a page names exist, and that pages and
// paragraphs stay short.
package manual
