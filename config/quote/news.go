package quote

// News says that a text is another than the last one, and keeps it as that: what is said in a loop
// is not said twice.
func News(last *string, text string) bool {
	news := *last != text
	*last = text
	return news
}
