package secret

import (
	"fmt"
	"regexp"
	"strings"
)

// All in characters.
const (
	leastLength = 24
	enough      = 20 // that follow no pattern, whatever stands beside them
	stretch     = 4  // from which on a pattern is not taken for chance
)

const (
	// rows are what minds and fingers go along, in either direction.
	rows = "abcdefghijklmnopqrstuvwxyz 01234567890 qwertyuiopasdfghjklzxcvbnm qwertzuiop azertyuiop !@#$%^&*() 1qaz2wsx3edc4rfv5tgb6yhn7ujm 1q2w3e4r5t6y7u8i9o0p"
	// blends are what words have side by side, beside a vowel with a common letter.
	blends = "bl br ch ck cl cr ct db dm dr ff fl fr ft gh gl gr ht ld ll ls lt mb mm mp nc nd ng nk nn ns nt ph pl pp pr pt ql qu rc rd rk rl rm rn rr rs rt rv sc sh sk sl sp sq ss st sw th tr ts tt tw wh"

	vowels = "aeiouy034@ _.,-" // with what stands for them, and between words
)

// written is a stretch in capitals, or in small letters with a capital where a word may begin.
var written = regexp.MustCompile(`^([\p{Lu} _.,-]+|([\pL _.,-][\p{Ll} _.,-]){2}|.?[ _.,-]\pL\p{Ll}+|\pL\p{Ll}?[034@]\p{Ll}+)$`)

// Simple says in a few words why s looks thought up rather than made, and quotes none of it;
// empty where it looks made. It strikes out what follows a pattern, and counts the rest.
// Knowing no dictionary, it catches carelessness, and proves nothing.
func (s Secret) Simple() string {
	text := []rune(s.text)
	if len(text) < leastLength {
		return fmt.Sprintf("has %d characters, fewer than %d", len(text), leastLength)
	}
	text = text[:min(len(text), 1024)] // the search for repeats is quadratic
	struck := make([]bool, len(text))
	left := len(text)
	for _, p := range []struct {
		why   string
		in    func(part, before []rune) bool
		least int // that must be left after this pattern and those before it
	}{
		{"repeats itself", repeated, len(text)/2 + 1},
		{"is mostly alphabet, digit or keyboard sequences", inRow, len(text) * 2 / 5},
		{"is mostly words", spoken, len(text) * 2 / 5},
	} {
		for i := range len(text) - stretch + 1 {
			if !p.in(text[i:i+stretch], text[:i+stretch-1]) {
				continue
			}
			for j := i; j < i+stretch; j++ {
				if !struck[j] {
					struck[j], left = true, left-1
				}
			}
		}
		if left < min(enough, p.least) {
			return p.why
		}
	}
	return ""
}

func repeated(part, before []rune) bool {
	return strings.Contains(string(before), string(part)) || part[0] == part[1] && part[2] == part[3]
}

func inRow(part, _ []rune) bool {
	back := []rune{part[3], part[2], part[1], part[0]}
	return strings.Contains(rows, strings.ToLower(string(part))) || strings.Contains(rows, strings.ToLower(string(back)))
}

// spoken says that part could stand in words: it is not just hex, has capitals where people
// put them, and can be said, also with a digit for a vowel.
func spoken(part, _ []rune) bool {
	text := string(part)
	if strings.Trim(text, "0123456789abcdefABCDEF-") == "" || !written.MatchString(text) {
		return false
	}
	for i := range stretch - 1 {
		pair := strings.ToLower(string(part[i : i+2]))
		foreign := len(pair) > 2 // of which nothing is known
		if !foreign && !strings.Contains(blends, pair) && (strings.ContainsAny(pair, "jqxz") || !strings.ContainsAny(pair, vowels)) {
			return false
		}
	}
	return true
}
