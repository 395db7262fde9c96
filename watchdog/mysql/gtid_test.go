package mysql

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"resilver/config/secret"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/sys/testtier"
)

func pw(text string) secret.Secret { return secret.New(text) }

// foreignGTIDs returns transactions from a server outside the tests. Some are tagged if the server supports that.
func foreignGTIDs() string {
	const set = "11111111-1111-1111-1111-111111111111:1-5"
	if lab.source.supportsGTIDTags() {
		return set + ":tag:1-3"
	}
	return set
}

// randomGTIDs returns a set in any spelling. It has few sources and numbers, so that two sets overlap.
func randomGTIDs(random *rand.Rand, tagged bool) string {
	uuids := []string{
		"11111111-1111-1111-1111-111111111111",
		"abcdef00-0000-0000-0000-00000000000a",
		"ABCDEF00-0000-0000-0000-00000000000A",
		"9fffffff-0000-0000-0000-000000000000",
	}
	tags := []string{"a", "a1", "a_", "ab", "_z", strings.Repeat("t", 32)}

	var elements []string
	for range random.IntN(5) {
		fields := []string{uuids[random.IntN(len(uuids))]}
		for range 1 + random.IntN(5) {
			if tagged && random.IntN(4) == 0 {
				fields = append(fields, tags[random.IntN(len(tags))])
			}

			first := 1 + random.Int64N(20)
			if random.IntN(20) == 0 {
				first = math.MaxInt64 - 8 // its interval can reach the largest number
			}
			interval := strconv.FormatInt(first, 10)
			if random.IntN(3) > 0 {
				interval += "-" + strconv.FormatInt(first+random.Int64N(8), 10)
			}
			fields = append(fields, interval)
		}
		elements = append(elements, strings.Join(fields, ":"))
	}
	return strings.Join(elements, ",\n")
}

func TestGTIDArithmeticMatchesTheServer(t *testing.T) {
	testtier.Integration(t)
	random := rand.New(rand.NewPCG(1, 2))
	tagged := lab.source.supportsGTIDTags()
	t.Logf("tagged GTIDs: %t", tagged)

	ask := func(function, a, b string) string {
		return stripWhitespace(lab.source.queryValue(t, fmt.Sprintf("SELECT %s('%s', '%s')", function, a, b)))
	}

	for range 1000 {
		left := randomGTIDs(random, tagged)
		right := randomGTIDs(random, tagged)
		if random.IntN(4) == 0 { // random sets rarely contain each other
			right = strings.Trim(right+","+left, ",")
		}

		a := modeltest.Set(left)
		b := modeltest.Set(right)
		rest := ask("GTID_SUBTRACT", left, right)
		subset := ask("GTID_SUBSET", left, right) == "1"

		for name, c := range map[string]struct{ got, want any }{
			"String":   {a, ask("GTID_SUBTRACT", left, "")},
			"Union":    {a.Union(b), ask("GTID_SUBTRACT", left+","+right, "")},
			"Subtract": {a.Subtract(b), rest},
			"Lost":     {a.Lost(b), rest},
			"Errant":   {a.Errant(2, gtidset.History{Logged: b, ServerID: 1}), rest},
			"Subset":   {a.Subset(b), subset},
			"Equal":    {a.Equal(b), subset && ask("GTID_SUBSET", right, left) == "1"},
		} {
			if fmt.Sprint(c.got) != fmt.Sprint(c.want) {
				t.Fatalf("%s of %q and %q: %v, but the server says %v", name, left, right, c.got, c.want)
			}
		}
	}
}

func TestGTIDSetsOfServers(t *testing.T) {
	waitHealthy(t)
	ctx := t.Context()
	executed, err := lab.source.server.ExecutedGTIDs(ctx)
	if err != nil || executed == "" {
		t.Fatal(executed, err)
	}
	if got := sourceOf(t, lab.replica.server).Retrieved; got == "" || !isGTIDSubset(t, got, executed) {
		t.Error(got)
	}
	// On a server that others can reach, nothing is reset.
	if err := lab.replica.server.SetGTIDExecuted(ctx, executed); err == nil || !strings.Contains(err.Error(), "not a temporary mysqld") {
		t.Error(err)
	}
	if err := lab.replica.server.SetGTIDExecuted(ctx, " \n"); err == nil {
		t.Error("an empty set was restored")
	}
}
