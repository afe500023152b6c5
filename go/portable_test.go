package pinion

import (
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"testing"
)

// A cross-compilation would first compile the standard library, which takes ten times as long. Only
// these two packages have files for some systems.
func TestTheCodeForOtherSystemsIsWellTyped(t *testing.T) {
	t.Parallel()
	// The importer reads this variable, and no other test does.
	build.Default.CgoEnabled = false
	for _, build.Default.GOOS = range []string{"darwin", "windows"} {
		positions := token.NewFileSet()
		config := types.Config{Importer: importer.ForCompiler(positions, "source", nil)}
		for _, folder := range []string{".", "internal/rpc"} {
			var files []*ast.File
			for _, name := range must(build.ImportDir(folder, 0)).GoFiles {
				path := filepath.Join(folder, name)
				files = append(files, must(parser.ParseFile(positions, path, nil, 0)))
			}
			if _, err := config.Check(folder, positions, files, nil); err != nil {
				t.Errorf("%s: %v", build.Default.GOOS, err)
			}
		}
	}
}
