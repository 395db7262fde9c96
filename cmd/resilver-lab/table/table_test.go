package table

import "testing"

func sampleTable() Table {
	t := Table{{"Copy", "median", ""}}
	t.Add("a | b", "1.20 ×", "met")
	t.Add("c", Missing, "not measured")
	return t
}

// TestMarkdownEscapesPipesInCells: a bar within a cell does not end it.
func TestMarkdownEscapesPipesInCells(t *testing.T) {
	want := "| Copy | median | |\n|---|---|---|\n| a \\| b | 1.20 × | met |\n| c | – | not measured |\n"
	if got := sampleTable().Markdown(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// TestTextAlignsByCharactersWithoutTrailingSpaces: columns are aligned by letters, not by bytes, and no line ends in spaces.
func TestTextAlignsByCharactersWithoutTrailingSpaces(t *testing.T) {
	want := "Copy    median\na | b   1.20 ×   met\nc       –        not measured\n"
	if got := sampleTable().Text(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
