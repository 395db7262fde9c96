// Package quote escapes untrusted text, such as a name, a value or a server's message. It has one function for each
// destination, such as SQL, a shell, YAML or a terminal. The destination reads the result as literal text, never as
// syntax. It imports no other package of this module.
package quote
