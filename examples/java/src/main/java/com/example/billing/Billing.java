package com.example.billing;

import io.github.waxwingmq.client.Delivery;
import io.github.waxwingmq.client.RejectException;
import io.github.waxwingmq.spring.WaxwingListener;
import java.io.IOException;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Component;

@Component
class Billing {
    private static final Logger LOG = LoggerFactory.getLogger(Billing.class);

    record Order(String id) {}

    /** Put your own work here. A job can come more than once, so that work must be safe to repeat. */
    @WaxwingListener(group = "workers", concurrency = 8)
    void bill(Order order, Delivery delivery) throws IOException {
        if (order.id() == null || order.id().equals("invalid")) {
            throw new RejectException("this is not an order");
        }
        if (order.id().equals("broken") || (order.id().equals("flaky") && delivery.attempt() == 1)) {
            throw new IOException("the bank does not answer");
        }

        LOG.info("{} done in attempt {}, for {}", order.id(), delivery.attempt(), delivery.publisher());
    }
}
