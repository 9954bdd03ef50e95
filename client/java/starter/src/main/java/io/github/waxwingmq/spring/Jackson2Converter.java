package io.github.waxwingmq.spring;

import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.exc.InvalidDefinitionException;
import java.io.IOException;
import java.lang.reflect.Type;
import org.jspecify.annotations.Nullable;

/** JSON through Spring Boot 3's mapper. */
record Jackson2Converter(ObjectMapper mapper) implements BodyConverter {
    @Override
    public @Nullable Object read(byte[] body, Type type) {
        try {
            return mapper.readValue(body, mapper.constructType(type));
        } catch (InvalidDefinitionException e) {
            throw Bodies.unreadableType(type, e);
        } catch (IOException e) {
            throw Bodies.invalid(type, e);
        }
    }

    @Override
    public byte[] write(Object value) {
        try {
            return mapper.writeValueAsBytes(value);
        } catch (IOException e) {
            throw Bodies.unwritable(value, e);
        }
    }
}
