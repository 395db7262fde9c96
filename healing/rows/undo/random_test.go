package undo

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
)

var randomRounds = flag.Int("undo.rounds", 40, "random schemas and mistakes for each engine; RESILVER_SEED selects others")

// randomShop generates a parent and a child table, and statements for them. Few distinct keys make rows collide.
type randomShop struct {
	*rand.Rand
	tables []randomTable
	// excuses are the reasons for which its mistake may be refused.
	excuses []Reason
}

type randomTable struct {
	name    string
	columns []columnType // c0 and so on
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func (g *randomShop) create(types []columnType) (statements []string) {
	keyType := pick(g.Rand, "INT", "INT", "VARCHAR(5)", "DECIMAL(4,1)")
	for _, name := range []string{"p", "c"} {
		t := randomTable{name: name}
		parts := []string{"id " + keyType + " NOT NULL", "u INT " + pick(g.Rand, "", "UNIQUE"), "ref " + keyType}
		for i := range g.IntN(4) {
			t.columns = append(t.columns, pick(g.Rand, types...))
			parts = append(parts, fmt.Sprintf("c%d %s", i, strings.Replace(t.columns[i].definition, " DEFAULT", " NULL DEFAULT", 1)))
		}

		if name == "c" && g.IntN(15) == 0 {
			g.excuses = append(g.excuses, NoKey)
		} else {
			parts = append(parts, pick(g.Rand, "PRIMARY KEY (id)", "PRIMARY KEY (id)", "UNIQUE (id)"))
		}
		if name == "c" && g.IntN(4) > 0 {
			action := pick(g.Rand, "", "", "ON DELETE CASCADE", "ON DELETE SET NULL", "ON UPDATE CASCADE")
			parts = append(parts, "FOREIGN KEY (ref) REFERENCES p (id) "+action)
			if action != "" {
				g.excuses = append(g.excuses, Cascade)
			}
		}
		g.tables = append(g.tables, t)
		statements = append(statements, "CREATE TABLE "+name+" ("+strings.Join(parts, ", ")+")")
	}
	return statements
}

func (g *randomShop) number() string { return strconv.Itoa(1 + g.IntN(8)) }

func (g *randomShop) insert(verb string, t randomTable) string {
	values := []string{g.number(), pick(g.Rand, g.number(), "NULL"), pick(g.Rand, g.number(), "NULL")}
	for _, c := range t.columns {
		values = append(values, pick(g.Rand, slices.Concat(c.values, []string{"NULL"})...))
	}
	return verb + " INTO " + t.name + " VALUES (" + strings.Join(values, ", ") + ")"
}

// statement returns a change, which may well fail.
func (g *randomShop) statement() string {
	t := pick(g.Rand, g.tables...)
	where := pick(g.Rand, "", " WHERE id = "+g.number(), " WHERE id > "+g.number(), " WHERE u < "+g.number())
	assignments := []string{"u = u + 1", "u = " + g.number(), "ref = " + g.number(), "ref = NULL", "id = id + 1", "id = " + g.number()}
	for i, c := range t.columns {
		assignments = append(assignments, fmt.Sprintf("c%d = %s", i, pick(g.Rand, c.values...)))
	}
	update := "UPDATE " + t.name + " SET " + pick(g.Rand, assignments...) + where + " ORDER BY id DESC"
	return pick(g.Rand, g.insert("INSERT", t), g.insert("REPLACE", t), "DELETE FROM "+t.name+where, update, update)
}

func (g *randomShop) transaction(most int) []string {
	statements := []string{permissive, "BEGIN"}
	for range 1 + g.IntN(most) {
		statements = append(statements, g.statement())
	}
	return append(statements, "COMMIT")
}

// testRandom checks that each undo is exact, or refused for a reason that applies. After later writes, it checks that
// those survive, and that the summary has foreseen the conflicts.
func testRandom(s server) {
	first, _ := strconv.Atoi(os.Getenv("RESILVER_SEED"))
	outcomes := map[string]int{}
	for round := range *randomRounds {
		seed := first*1_000_000 + round
		s.run(fmt.Sprint(seed), func(s server) { outcomes[randomRound(s, &randomShop{Rand: rand.New(rand.NewPCG(uint64(seed), 0))})]++ })
	}
	s.Log("outcomes:", outcomes)
	if outcomes["exact"] < *randomRounds/5 {
		s.Error("too few mistakes were undone")
	}
}

func randomRound(s server, g *randomShop) (outcome string) {
	try := func(statements []string) (m mistake) {
		s.Logf("%.300s", statements)
		m.since = s.executed()
		m.gtids = s.session(func(error) {}, statements...)
		return m
	}
	setup := append([]string{permissive}, g.create(s.columnTypes())...)
	s.exec(setup...)
	s.Logf("%.300s", setup)
	filling := []string{permissive}
	for i := range 16 {
		filling = append(filling, g.insert("INSERT", g.tables[i/8]))
	}
	try(filling)

	before := s.rows()
	m := try(slices.Concat(g.transaction(6), pick(g.Rand, nil, g.transaction(3))))
	mistaken := s.rows()
	if slices.Equal(before, mistaken) {
		return "no mistake"
	}
	if g.IntN(2) == 0 {
		try(g.transaction(3))
	}
	current := s.rows()

	var script strings.Builder
	summary, err := s.plan(m, &script)
	if refusal, ok := errors.AsType[*Refusal](err); ok && slices.Contains(g.excuses, refusal.Reason) {
		return "refused: " + string(refusal.Reason)
	}
	must(s.T, err)
	if slices.Equal(current, mistaken) {
		s.requireExactUndo(m, before)
		return "exact"
	}

	conflicts := 0
	for _, t := range summary.Tables {
		conflicts += t.Conflicts
	}
	out := s.load(script.String())
	if !strings.Contains(out, fmt.Sprintf("Conflicts: %d.", conflicts)) && !strings.Contains(out, "Nothing was changed") {
		s.Errorf("the summary has the conflicts %v, but the SQL says: %s", summary.Conflicts, out)
	}
	for run := range 2 {
		if lost := without(without(current, mistaken), s.rows()); len(lost) > 0 {
			s.Fatalf("run %d has lost later writes: %.300q", run+1, lost)
		}
		s.load(script.String())
	}
	return "later writes kept"
}
