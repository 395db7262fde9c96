package sandbox

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestOptionsSurviveAnOptionFile(t *testing.T) {
	want := []string{"--skip-name-resolve", "--init-connect=", `--report-password=a "b" 'c' \n \ #d`, "--report-user=one --two --three", "--port=1"}
	maria, _ := findMariaDB(t)
	for _, program := range []string{findMysqld(t), filepath.Join(maria, "mariadbd")} {
		opts := ServeOptions{FileOptions: want, CommandLine: CommandLine{Prefix: []string{program}, UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}}
		check(t, withFileOptions(opts, func(commandLine CommandLine) error {
			got, err := EffectiveOptions(t.Context(), commandLine)
			if !slices.Equal(got, want) {
				t.Errorf("%s reads %q, want %q", program, got, want)
			}
			return err
		}))
	}
}
