package archtest

import (
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var goFile = regexp.MustCompile(`[\w*/]+\.go\b`)

func TestFilesNamedInPackageCommentsExist(t *testing.T) {
	root, named := filepath.Join("..", "..", ".."), 0
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != root && strings.HasPrefix(entry.Name(), "."):
			return fs.SkipDir
		case entry.IsDir() || !strings.HasSuffix(path, ".go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.PackageClauseOnly|parser.ParseComments)
		if err != nil {
			return err
		}
		for _, name := range goFile.FindAllString(file.Doc.Text(), -1) {
			named++
			in := filepath.Dir(path)
			if strings.Contains(name, "/") {
				in = root
			}
			if found, err := filepath.Glob(filepath.Join(in, name)); err != nil || len(found) == 0 {
				t.Errorf("%s names %s, which is not there (%v)", path, name, err)
			}
		}
		return nil
	})
	if err != nil || named == 0 {
		t.Errorf("%d files are named: %v", named, err)
	}
}
