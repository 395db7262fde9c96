package quote

// Changed reports whether text differs from *last, and then sets *last to text. Loops use it to avoid logging the same
// message repeatedly.
func Changed(last *string, text string) bool {
	changed := *last != text
	*last = text
	return changed
}
