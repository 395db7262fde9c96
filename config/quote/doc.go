// Package quote writes text of somebody else's, such as a name, a value or a message
// of a server, where some text means something: one function for each such place. What
// comes out is read there as that text, and as nothing else.
package quote
