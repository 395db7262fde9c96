package mysql

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"resilver/watchdog/model"
)

// checkBatchedLayouts checks that small tables share their metadata queries, and that sharing changes no layout.
func checkBatchedLayouts(t *testing.T, p *pair, source *Server) {
	t.Helper()
	table := func(name string) model.TableName { return model.TableName{Schema: "cmp", Table: name} }
	var tables []model.TableName
	for _, r := range allTableRanges() {
		tables = append(tables, r.TableName)
	}
	statements := []string{"CREATE TABLE cmp.INTS (other_case INT PRIMARY KEY)", "CREATE VIEW cmp.a_view AS SELECT 1 AS v",
		"CREATE TABLE cmp.no_stats (k INT PRIMARY KEY) STATS_PERSISTENT = 0", "CREATE TABLE cmp.parts (k INT PRIMARY KEY) PARTITION BY HASH (k) PARTITIONS 2"}
	for i := range 2 * minLayoutBatch {
		tables = append(tables, table(fmt.Sprintf("small_%d", i)))
		statements = append(statements, fmt.Sprintf("CREATE TABLE cmp.small_%d (c%d INT, k INT PRIMARY KEY)", i, i))
	}
	p.source.mustExec(t, statements...)
	tables = append(tables, table("INTS"))

	listed, _, err := source.ComparableTables(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range append(tables, table("no_stats"), table("parts")) {
		if i := slices.IndexFunc(listed, func(t model.TableSize) bool { return t.TableName == name }); i < 0 || listed[i].Bytes == 0 {
			t.Errorf("%s is not listed with a size: %v", name, listed)
		}
	}

	ss, err := source.session(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer ss.disconnect()
	counter := func(name string) int {
		r, err := ss.queryRow(t.Context(), "read a counter", "SHOW SESSION STATUS LIKE '"+name+"'")
		if err != nil {
			t.Fatal(err)
		}
		return r.int("Value")
	}

	absent := []model.TableName{table("a_view"), table("nothing"), table("Ints")}
	reader := ss.newLayoutReader()
	before := counter("Questions")
	var together []*tableLayout
	for i := range tables {
		l, err := reader.read(t.Context(), tables[i], append(tables[i:len(tables):len(tables)], absent...))
		if err != nil {
			t.Fatal(err)
		}
		together = append(together, l)
	}
	if n := counter("Questions") - before; n > 5 {
		t.Errorf("the layouts of %d tables took %d statements", len(tables), n)
	}
	for _, name := range absent {
		if _, err := reader.read(t.Context(), name, nil); !isNoSuchTable(err) {
			t.Errorf("%s is no base table, but reading its layout returned %v", name, err)
		}
	}

	for i, name := range tables {
		before := counter("Created_tmp_tables")
		alone, err := ss.readLayout(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		// MariaDB creates temporary tables for the system views that it opens when it searches all schemas.
		if n := counter("Created_tmp_tables") - before; n > 5 {
			t.Fatalf("the layout of %s took %d temporary tables", name, n)
		}
		alone.chunkRows, alone.avgRowBytes = together[i].chunkRows, together[i].avgRowBytes // statistics change in the background
		if !reflect.DeepEqual(alone, together[i]) {
			t.Errorf("layout of %s: %+v alone, %+v in a batch", name, alone, together[i])
		}
	}
}

// checkSampling checks that samples follow commits, and that tables with other columns are skipped.
func checkSampling(t *testing.T, p *pair, source *Server) {
	t.Helper()
	enums := []model.TableRange{{TableName: model.TableName{Schema: "cmp", Table: "enums"}}}
	first := requestChecksums(t, source, enums, 0).Chunks[0]
	altered := first
	altered.ColumnSignature = "other columns"

	var samples []model.Chunk
	err := source.SampleChunks(t.Context(), []model.Chunk{altered, first}, func(index int, sample model.Chunk) bool {
		if index != 1 {
			t.Errorf("sampled chunk %d", index)
		}
		if samples = append(samples, sample); len(samples) == 1 {
			p.source.mustExec(t, "UPDATE cmp.enums SET v = v + 1")
		}
		return len(samples) < 2
	})
	if second := requestChecksums(t, source, enums, 0).Chunks[0]; err != nil || len(samples) != 2 || !samples[0].Equal(first) || !samples[1].Equal(second) || first.Equal(second) {
		t.Errorf("samples %+v, want %+v and %+v; %v", samples, first, second, err)
	}
	if err := source.SampleChunks(t.Context(), []model.Chunk{altered}, func(int, model.Chunk) bool { return true }); err != nil {
		t.Error(err)
	}
}
