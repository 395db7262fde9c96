package config

import "reflect"

// closestKey returns the YAML key of the struct v that is most similar to word, as a suggestion for a misspelt key. The
// key may be at most two edits away, and fewer if it is short. The result is "" if no key is that close.
func closestKey(word string, v reflect.Value) string {
	best, at := "", 3
	for field := range v.Fields() {
		key := field.Tag.Get("yaml")
		if d := editDistance(word, key); d < at && d < len(key)/2 {
			best, at = key, d
		}
	}
	return best
}

// editDistance returns the Levenshtein distance between a and b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := diagonal
			if a[i] != b[j] {
				cost++
			}
			diagonal = row[j+1]
			row[j+1] = min(cost, row[j+1]+1, row[j]+1)
		}
	}
	return row[len(b)]
}
