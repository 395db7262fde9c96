package table

import "testing"

func sample() Table {
	t := Table{{"Copy", "median", ""}}
	t.Add("a | b", "1.20 ×", "met")
	t.Add("c", Missing, "not measured")
	return t
}

// TestMarkdown: a bar within a cell does not end it.
func TestMarkdown(t *testing.T) {
	want := "| Copy | median | |\n|---|---|---|\n| a \\| b | 1.20 × | met |\n| c | – | not measured |\n"
	if got := sample().Markdown(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// TestText: columns are aligned by letters, not by bytes, and no line ends in spaces.
func TestText(t *testing.T) {
	want := "Copy    median\na | b   1.20 ×   met\nc       –        not measured\n"
	if got := sample().Text(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
