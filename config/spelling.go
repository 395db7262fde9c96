package config

import "reflect"

// nearest returns the key of the struct v that is one or two slips away from
// word, "" where none is.
func nearest(word string, v reflect.Value) string {
	best, at := "", 3
	for field := range v.Fields() {
		key := field.Tag.Get("yaml")
		if d := distance(word, key); d < at && d < len(key)/2 {
			best, at = key, d
		}
	}
	return best
}

// distance is the number of inserted, lost or changed letters between a and b.
func distance(a, b string) int {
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
