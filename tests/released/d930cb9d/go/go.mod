module pinion.invalid/pinion

go 1.19
