# Builds the examples into OUT. cpp/pinion.mk says what that needs, and explains CAPNP_PREFIX.
OUT ?= ../../target/cpp
include ../../cpp/pinion.mk

all: $(OUT)/tour stock

# The examples that use the stock library without the client.
stock: $(OUT)/greeting $(OUT)/transfer $(OUT)/load

$(OUT)/%: %.cpp buffered.h store.h tls.h $(PINION_HEADERS) $(OUT)/schemas.o
	$(COMPILE) -include $(OUT)/all.h $< $(OUT)/schemas.o -o $@ $(LDFLAGS) $(LDLIBS)

.PHONY: all stock
