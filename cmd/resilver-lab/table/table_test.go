package table

import "testing"

func sampleTable() Table {
	t := Table{{"Copy", "median", ""}}
	t.Add("a | b", "1.20 ×", "met")
	t.Add("c", Missing, "not measured")
	return t
}

func TestMarkdownEscapesPipesInCells(t *testing.T) {
	want := "| Copy | median | |\n|---|---|---|\n| a \\| b | 1.20 × | met |\n| c | – | not measured |\n"
	if got := sampleTable().Markdown(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestTextAlignsByCharactersWithoutTrailingSpaces(t *testing.T) {
	want := "Copy    median\na | b   1.20 ×   met\nc       –        not measured\n"
	if got := sampleTable().Text(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
