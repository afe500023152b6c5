// The path lies within the client's, so that the adapter may import its codec.
module pinion.invalid/pinion/adapter

go 1.19

require pinion.invalid/pinion v0.0.0

replace pinion.invalid/pinion => ../../../go
