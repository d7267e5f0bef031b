%% DatabaseObjects: virtual hosts for `app`, and their policies.
%%
%% Invariant: RabbitMQ assigns no IDs, so ours is stored in the object's row and deleted with it.
%% The ID is written last, and an object without one is never dropped.
-module(backlot_objects).
-export([act/1]).
-include_lib("rabbit_common/include/rabbit.hrl").
-define(ID, <<"backlot-id">>).
-define(BY, ?INTERNAL_USER).

%% The `object` verb. Returns whether anything changed, and the object's resulting state.
act(Params = #{<<"kind">> := Kind, <<"name">> := Name, <<"act">> := Act}) ->
    Object = object(Kind, binary:split(Name, <<".">>)),
    Wanted = maps:from_list([setting(binary:split(It, <<"=">>))
                             || It <- maps:get(<<"config">>, Params, [])]),
    Given = maps:get(<<"id">>, Params, null),
    case {Act, Before = read(Object)} of
        {<<"read">>, _} -> ok;
        {<<"drop">>, {<<_, _/binary>> = Given, _}} -> ok = drop(Object);
        {<<"drop">>, _} -> ok;
        {<<"create">>, {Had, _}} when Had =/= <<>> -> keep(Object, Had, #{});
        {_, {Had, _}} -> keep(Object, Had, Wanted);
        {_, absent} -> make(Object), keep(Object, <<>>, Wanted)
    end,
    After = read(Object),
    {After =/= Before, output(After, maps:keys(Wanted))}.
output(absent, _) -> #{exists => false};
output({Id, Values}, Keys) ->
    Text = fun(_, Value) -> rabbit_data_coercion:to_binary(Value) end,
    #{exists => true, id => case Id of none -> <<>>; _ -> Id end,
      values => maps:map(Text, maps:with(Keys, Values))}.

object(<<"vhost">>, [<<"/">>]) -> refuse('Reserved', "the virtual host / is reserved");
object(<<"vhost">>, [Host]) -> {vhost, Host};
object(<<"policy">>, [Name]) -> {policy, <<"/">>, Name};
object(<<"policy">>, [Host, <<_, _/binary>> = Name]) -> {policy, Host, Name};
object(_, _) ->
    refuse('BadName', "a vhost name cannot contain a dot; a policy name is NAME or VHOST.NAME").
setting([Key, Value]) ->
    IsText = lists:member(Key, [<<"pattern">>, <<"overflow">>, <<"dead-letter-exchange">>]),
    {Key, case IsText of true -> Value; false -> binary_to_integer(Value) end}.
refuse(Code, Message) -> throw(backlot:fail(20, Code, Message)).

%% Returns the ID and settings. The ID is `none` for an unmanaged object, and empty during creation.
read({vhost, Host}) ->
    case rabbit_vhost:lookup(Host) of
        {error, _} -> absent;
        Row -> {maps:get(?ID, vhost:get_metadata(Row), none),
                rabbit_data_coercion:to_map(rabbit_vhost_limit:list(Host))}
    end;
read({policy, Host, Name}) ->
    case rabbit_runtime_parameters:value(Host, <<"policy">>, Name) of
        not_found -> absent;
        Row ->
            {Definition, Rest} = maps:take(<<"definition">>, rabbit_data_coercion:to_map(Row)),
            {maps:get(?ID, Rest, none),
             maps:merge(rabbit_data_coercion:to_map(Definition), maps:remove(?ID, Rest))}
    end.

make({vhost, Host}) -> ok = backlot_accounts:add_virtual_host(Host, #{?ID => <<>>});
make(_) -> ok.
drop({vhost, Host}) -> rabbit_vhost:delete(Host, ?BY);
drop({policy, Host, Name}) -> rabbit_policy:delete(Host, Name, ?BY).

%% Applies the settings, and assigns an ID if the object has none.
keep(Object = {vhost, Host}, Had, Wanted) ->
    {Now, Limits} = read(Object),
    Now =:= <<>> andalso rabbit_auth_backend_internal:set_permissions(
        <<"app">>, Host, <<".*">>, <<".*">>, <<".*">>, ?BY),
    check_app_access(Host),
    All = maps:merge(Limits, Wanted),
    All =:= Limits orelse taken(rabbit_vhost_limit:set(Host, maps:to_list(All), ?BY)),
    Id = id(Had),
    Id =:= Now orelse rabbit_misc:execute_mnesia_transaction(
        fun() -> rabbit_vhost:update_metadata(Host, fun(It) -> It#{?ID => Id} end) end);
keep(Object = {policy, Host, Name}, Had, Wanted) ->
    check_app_access(Host),
    Old = case read(Object) of {_, Values} -> Values; absent -> #{} end,
    Defaults = #{<<"priority">> => 0, <<"apply-to">> => <<"queues">>},
    All = maps:merge(maps:merge(Defaults, Old), Wanted),
    Head = [<<"pattern">> | maps:keys(Defaults)],
    Row = [{<<"definition">>, maps:to_list(maps:without(Head, All))}
           | maps:to_list(maps:with(Head, All))],
    All =:= Old orelse taken(rabbit_runtime_parameters:set_any(Host, <<"policy">>, Name, Row, ?BY)),
    % The broker's API neither accepts nor shows this field.
    Mark = {?ID, id(Had)},
    rabbit_misc:execute_mnesia_transaction(fun() ->
        [It] = mnesia:wread({rabbit_runtime_parameters, {Host, <<"policy">>, Name}}),
        Fields = lists:keystore(?ID, 1, It#runtime_parameters.value, Mark),
        mnesia:write(rabbit_runtime_parameters, It#runtime_parameters{value = Fields}, write)
    end).
id(<<_, _/binary>> = Had) -> Had;
id(_) -> binary:encode_hex(crypto:strong_rand_bytes(8)).
taken(ok) -> ok;
taken({error_string, Why}) -> refuse('Refused', re:replace(Why, "\\s+", " ", [global, unicode])).

check_app_access(Host) ->
    rabbit_vhost:exists(Host) orelse backlot:later(["there is no virtual host ", Host]),
    [[{configure, <<".*">>}, {write, <<".*">>}, {read, <<".*">>}]] =:=
        rabbit_auth_backend_internal:list_user_vhost_permissions(<<"app">>, Host) orelse
        refuse('NotOfApp', ["user app needs full permissions on virtual host ", Host,
                            ". Grant them as admin"]).
