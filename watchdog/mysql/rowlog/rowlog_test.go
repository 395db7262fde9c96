package rowlog

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// testLogs are relay logs of both servers with the same transactions: two rows are inserted,
// one is changed and one deleted, one is changed with minimal images, and one by a statement.
var testLogs = []string{"testdata/mysql.000001", "testdata/mariadb.000001"}

// formatImage returns a row's values as text, without those that cannot be part of a key.
func formatImage(i *Image) string {
	if i == nil {
		return "none"
	}
	var out []string
	for n := range i.Table.Columns {
		switch text, there, err := i.Text(n, false); {
		case err != nil || !there:
			out = append(out, "?")
		case text == nil:
			out = append(out, "NULL")
		default:
			out = append(out, *text)
		}
	}
	return strings.Join(out, " ")
}

// TestRead checks every value of every row, and the number of transactions.
func TestRead(t *testing.T) {
	null := " NULL NULL NULL NULL NULL NULL NULL NULL NULL NULL NULL"
	for _, path := range testLogs {
		json := "?"
		if strings.Contains(path, "mariadb") { // a text there
			json = "0x7B2261223A20317D"
		}
		first := "-7 -1234.500 2026-01-02 03:04:05.678 0xC3A9 " + json + " 257 2 0x63 2024-02-29 01:02:03.000004 -01:00:00.50 -1e-300 0x00FF"
		want := []string{
			"none > " + first + "; none > 8" + null,
			"8" + null + " > 8 2.000" + null[5:] + "; " + first + " > none",
			"8" + strings.Repeat(" ?", 11) + " > ? 3.000" + strings.Repeat(" ?", 10),
			"(a statement)",
		}
		var got []string
		err := Read(t.Context(), nil, Position{File: path}, func(tx *Transaction) (bool, error) {
			var all []string
			for _, c := range tx.Changes {
				all = append(all, formatImage(c.Before)+" > "+formatImage(c.After))
			}
			if tx.TruncatedReason != "" {
				all = append(all, "("+tx.TruncatedReason+")")
			}
			if tx.GTID == "" || !tx.Complete {
				t.Errorf("%+v", tx)
			}
			got = append(got, strings.Join(all, "; "))
			return true, nil
		})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %v\n got %s\nwant %s", path, err, strings.Join(got, "\n     "), strings.Join(want, "\n     "))
		}
	}
}

// TestDamagedLogIsReadToAnEnd corrupts the logs in many ways. An incomplete last event counts as being written, not as
// damage.
func TestDamagedLogIsReadToAnEnd(t *testing.T) {
	for _, path := range testLogs {
		whole, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		r := rand.New(rand.NewPCG(1, uint64(len(whole))))
		file := filepath.Join(t.TempDir(), "relay.000001")
		for n := range 600 {
			b := slices.Clone(whole)
			if n%3 == 0 {
				b = b[:4+r.IntN(len(b)-4)]
			} else {
				for range 1 + r.IntN(8) {
					b[4+r.IntN(len(b)-4)] = byte(r.IntN(256))
				}
			}
			if err := os.WriteFile(file, b, 0o600); err != nil {
				t.Fatal(err)
			}
			err := Read(t.Context(), nil, Position{File: file}, func(tx *Transaction) (bool, error) {
				for _, c := range tx.Changes {
					_ = formatImage(c.Before) + formatImage(c.After)
				}
				return true, nil
			})
			if n%3 == 0 && err != nil {
				t.Fatal(fmt.Errorf("cut off at %d: %w", len(b), err))
			}
		}
	}
}
