# Builds the measuring program into OUT.
include ../../../cpp/pinion.mk

$(OUT)/bench: bench.cpp $(wildcard ../../../examples/cpp/*.h) $(PINION_HEADERS) $(OUT)/schemas.o
	$(COMPILE) -I../../../examples/cpp -include $(OUT)/all.h $< $(OUT)/schemas.o \
	  -o $@ $(LDFLAGS) $(LDLIBS)
