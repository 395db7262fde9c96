// Package undo writes SQL that reverses committed transactions, for `resilver backup undo`. It reads their row changes from
// binary logs, and the tables' definitions from a server. It changes no server: an operator runs the SQL on the primary.
//
// The SQL reverses the changes of each row with one statement, newest first, which is an order that satisfies the keys. A
// statement matches the whole row, and skips one that a key forbids. Afterwards the SQL checks that the row is as it was
// before the transactions; if it is not, that is a conflict.
//
// Memory does not grow with the number of rows: they wait in a temporary file (spool.go), and so does what is known about
// them (diskmap.go).
//   - plan.go: reads the logs (start here); refusal.go: what cannot be undone
//   - table.go: a table's rows and keys; replace.go, chain.go: join and link the changes of each row
//   - script.go: the SQL; values.go, json.go: exact literals and comparisons
//   - forecast.go: the conflicts that the SQL will find
package undo
