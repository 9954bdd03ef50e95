package org.springframework.samples;

import io.github.waxwingmq.spring.WaxwingListener;

/** A listener in the package of Spring's sample applications, such as PetClinic. */
public class Visits {
    @WaxwingListener(group = "billing")
    void bill(String visit) {}
}
