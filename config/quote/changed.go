package quote

// Changed stores text in last, and reports whether it differs from the previous value. Loops use it to
// avoid logging the same message repeatedly.
func Changed(last *string, text string) bool {
	changed := *last != text
	*last = text
	return changed
}
