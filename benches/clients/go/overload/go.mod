module overload

go 1.19

require pinion.invalid/pinion v0.0.0

replace pinion.invalid/pinion => ../../../../go
