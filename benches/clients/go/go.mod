module bench

go 1.19

require (
	github.com/gomodule/redigo v1.8.3
	pinion.invalid/pinion v0.0.0
)

// Debian's package golang-github-gomodule-redigo-dev.
replace github.com/gomodule/redigo => /usr/share/gocode/src/github.com/gomodule/redigo

replace pinion.invalid/pinion => ../../../go

// Only redigo's own tests need it.
exclude github.com/stretchr/testify v1.5.1
