package secret

import (
	"fmt"
	"regexp"
	"strings"
)

// These are numbers of characters.
const (
	minLength         = 24
	enoughUnpatterned = 20 // this many without a pattern suffice, whatever else the secret contains
	patternLength     = 4  // a shorter pattern may be chance
)

const (
	// keySequences are runs along the alphabet, the digits and keyboards. They also match backwards.
	keySequences = "abcdefghijklmnopqrstuvwxyz 01234567890 qwertyuiopasdfghjklzxcvbnm qwertzuiop azertyuiop !@#$%^&*() 1qaz2wsx3edc4rfv5tgb6yhn7ujm 1q2w3e4r5t6y7u8i9o0p"
	// consonantPairs are the pairs without a vowel that are common in words.
	consonantPairs = "bl br ch ck cl cr ct db dm dr ff fl fr ft gh gl gr ht ld ll ls lt mb mm mp nc nd ng nk nn ns nt ph pl pp pr pt ql qu rc rd rk rl rm rn rr rs rt rv sc sh sk sl sp sq ss st sw th tr ts tt tw wh"

	vowels = "aeiouy034@ _.,-" // including their usual substitutes, and word separators
)

// wordCasing matches text in all capitals, or in lower case with capitals only where a word can begin.
var wordCasing = regexp.MustCompile(`^([\p{Lu} _.,-]+|([\pL _.,-][\p{Ll} _.,-]){2}|.?[ _.,-]\pL\p{Ll}+|\pL\p{Ll}?[034@]\p{Ll}+)$`)

// WeakReason returns why the secret looks chosen by a person, or "" if it looks generated. The reason never quotes the
// secret.
//
// The secret is weak if it is too short, or if too few characters remain after repetitions, sequences and word-like
// parts are left out. The check has no dictionary, so it catches carelessness but proves no strength.
func (s Secret) WeakReason() string {
	text := []rune(s.text)
	if len(text) < minLength {
		return fmt.Sprintf("has %d characters, fewer than %d", len(text), minLength)
	}
	text = text[:min(len(text), 1024)] // the search for repetitions is quadratic

	patterns := []struct {
		reason  string
		matches func(part, before []rune) bool
		minLeft int // the characters that must remain after this pattern and the earlier ones
	}{
		{"repeats itself", isRepetition, len(text)/2 + 1},
		{"is mostly alphabet, digit or keyboard sequences", isSequence, len(text) * 2 / 5},
		{"is mostly words", isPronounceable, len(text) * 2 / 5},
	}

	discounted := map[int]bool{}
	for _, pattern := range patterns {
		for i := range len(text) - patternLength + 1 {
			if pattern.matches(text[i:i+patternLength], text[:i+patternLength-1]) {
				for j := range patternLength {
					discounted[i+j] = true
				}
			}
		}
		if len(text)-len(discounted) < min(enoughUnpatterned, pattern.minLeft) {
			return pattern.reason
		}
	}
	return ""
}

// isRepetition reports whether the four characters of part already occur in earlierText, or are two doubled characters,
// as in "aabb".
func isRepetition(part, earlierText []rune) bool {
	return strings.Contains(string(earlierText), string(part)) || part[0] == part[1] && part[2] == part[3]
}

// isSequence reports whether the four characters of part are a run along the alphabet, the digits or a keyboard,
// forwards or backwards.
func isSequence(part, _ []rune) bool {
	back := []rune{part[3], part[2], part[1], part[0]}
	return strings.Contains(keySequences, strings.ToLower(string(part))) || strings.Contains(keySequences, strings.ToLower(string(back)))
}

// isPronounceable reports whether part could occur in words: it is not just hex digits, has ordinary capitalisation,
// and has no impossible pair of letters. A digit may stand for a vowel.
func isPronounceable(part, _ []rune) bool {
	text := string(part)
	if strings.Trim(text, "0123456789abcdefABCDEF-") == "" || !wordCasing.MatchString(text) {
		return false
	}
	for i := range patternLength - 1 {
		pair := strings.ToLower(string(part[i : i+2]))
		nonASCII := len(pair) > 2 // no rule is known for these
		if !nonASCII && !strings.Contains(consonantPairs, pair) && (strings.ContainsAny(pair, "jqxz") || !strings.ContainsAny(pair, vowels)) {
			return false
		}
	}
	return true
}
